// A local network of namespaces: machines on one switch, and a visitor with a browser.

import assert from "node:assert/strict";
import { type ChildProcess, execFileSync } from "node:child_process";
import { existsSync, readdirSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { createInterface } from "node:readline";
import { CHROMIUM, type World } from "./harness.ts";

/** `.ci/run` unpacks avahi and its module for the system's resolver here. Debian 13 uses `usr`. */
const AVAHI_LIBRARIES = ["lib", "usr/lib"]
  .map((place) => resolve("../target/avahi", place))
  .filter((directory) => existsSync(directory))
  .flatMap((directory) => readdirSync(directory).map((name) => join(directory, name)))
  .filter((directory) => directory.includes("-linux-"));

/** Returns why the tests cannot run, and throws if they must. */
export function whyNoLan(): string | false {
  const required = process.env.QUORATE_REQUIRE?.split(",") ?? [];
  for (const [name, isThere] of Object.entries({
    root: process.getuid?.() === 0,
    avahi: AVAHI_LIBRARIES.length > 0,
  })) {
    assert(isThere || !required.includes(name), `these tests need ${name}: run .ci/run tools`);
    if (!isThere) return `needs ${name}`;
  }
  return false;
}

export async function prints(process: ChildProcess, text: string, stream = process.stdout) {
  assert(stream);
  for await (const line of createInterface(stream)) {
    if (line.includes(text)) return void stream.resume();
  }
  assert.fail(`${process.spawnargs.join(" ")} ended without printing "${text}"`);
}

export class Machine {
  private readonly world: World;
  readonly pid: number;
  readonly address: string;

  private constructor(world: World, pid: number, address: string) {
    this.world = world;
    this.pid = pid;
    this.address = address;
  }

  static async create(world: World, address: string): Promise<Machine> {
    const script = "ip link set lo up; echo up; exec sleep infinity";
    const holder = world.spawnProgram(["unshare", "--net", "--mount", "sh", "-c", script]);
    await prints(holder, "up");
    return new Machine(world, holder.pid ?? 0, address);
  }

  get enter(): string[] {
    return ["nsenter", "--net", "--mount", "--wd", `--target=${this.pid}`];
  }

  run(script: string): void {
    execFileSync("nsenter", [...this.enter.slice(1), "sh", "-ec", script]);
  }

  spawn(command: string[]): ChildProcess {
    return this.world.spawnProgram([...this.enter, ...command]);
  }

  /** Replaces a file of `/etc` for this machine only. */
  configure(name: string, text: string): void {
    const file = join(this.world.directory, `${this.pid}-${name}`);
    writeFileSync(file, text);
    this.run(`mount --bind ${file} /etc/${name}`);
  }
}

export class Lan {
  private readonly world: World;
  private readonly bridge: Machine;

  private constructor(world: World, bridge: Machine) {
    this.world = world;
    this.bridge = bridge;
  }

  static async create(world: World): Promise<Lan> {
    const bridge = await Machine.create(world, "");
    bridge.run("ip link add br0 up type bridge");
    return new Lan(world, bridge);
  }

  /** Adds the machine 10.77.0.`number`. */
  async add(number: number): Promise<Machine> {
    const machine = await Machine.create(this.world, `10.77.0.${number}`);
    const port = `p${machine.pid}`;
    this.bridge.run(`ip link add ${port} type veth peer name eth0 netns ${machine.pid}`);
    this.bridge.run(`ip link set ${port} master br0 up`);
    machine.run(`ip addr add ${machine.address}/24 dev eth0; ip link set eth0 up`);
    return machine;
  }

  /** Makes a machine silent, as a closed lid does. */
  unplug(machine: Machine): void {
    this.bridge.run(`ip link set p${machine.pid} nomaster`);
  }

  /** Makes the world's browser run on `machine`. */
  async browseFrom(machine: Machine): Promise<void> {
    const command = `${machine.enter.join(" ")} ${CHROMIUM} --no-proxy-server "$@"`;
    const script = join(this.world.directory, "browser");
    const text = `#!/bin/sh\nLD_LIBRARY_PATH=${AVAHI_LIBRARIES.join(":")} exec ${command}\n`;
    writeFileSync(script, text, { mode: 0o700 });
    await this.world.launch(script);
  }
}

/** Makes a machine resolve `.local` names as a Linux desktop does. */
export async function startAvahi(machine: Machine): Promise<void> {
  machine.configure("passwd", "root:x:0:0::/:\navahi:x:0:0::/:\n");
  machine.configure("group", "root:x:0:\navahi:x:0:\n");
  machine.configure("nsswitch.conf", "hosts: files mdns4_minimal\n");
  machine.configure("resolv.conf", "");
  machine.run("mount -t tmpfs none /run; printf '[server]\\nenable-dbus=no\\n' > avahi.conf");
  const options = "--no-drop-root --no-chroot --no-rlimits -f avahi.conf".split(" ");
  const daemon = machine.spawn(["avahi-daemon", ...options]);
  await prints(daemon, "Server startup complete", daemon.stderr);
}

/** Gives a machine a DNS server of its own, which knows only `name`. */
export async function startDns(machine: Machine, name: string, addresses: string[]): Promise<void> {
  machine.configure("resolv.conf", "nameserver 127.0.0.1\n");
  const options = "--no-daemon --no-resolv --no-hosts --conf-file=/dev/null --local-ttl=60";
  const records = addresses.map((address) => `--host-record=${name},${address}`);
  const server = machine.spawn(["dnsmasq", ...options.split(" "), `--local=/${name}/`, ...records]);
  await prints(server, "started", server.stderr);
}
