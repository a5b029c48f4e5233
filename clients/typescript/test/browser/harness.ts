// Real peers behind proxies that count and cut their traffic, and Chromium with a profile on disk.

import assert from "node:assert/strict";
import { type ChildProcess, execFile } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { createServer as createHttpServer } from "node:http";
import { type AddressInfo, connect, createServer, type Server, type Socket } from "node:net";
import { join, resolve } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { build } from "esbuild";
import { type BrowserContext, chromium, type Page } from "playwright-core";
import { Client, type ClientOptions } from "quorate";
import {
  CHROMIUM, Home, needsChromium, PATIENCE_MS, printedUrl, stop, until,
} from "./processes.js";

const QUORATE = resolve(process.env.QUORATE_BINARY ?? "../../target/debug/quorate");
export const TOKEN = "the-administrator-of-this-test-group";

/** A name for loopback that is no secure context, like an address on a local network. */
const INSECURE_HOST = "page.invalid";

async function listen(server: Server): Promise<string> {
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

export class Peer {
  /** The peer's own address, which changes at each start. */
  direct = "";
  /** The address for pages. */
  proxy = "";
  /** The bytes sent to pages, including headers. */
  bytes = 0;
  /** The open connections that have requested a watch. */
  readonly watches = new Set<Socket>();
  readonly #sockets = new Set<Socket>();
  #isOffline = false;
  #process?: ChildProcess;

  constructor(
    readonly home: Home,
    readonly program: string,
    readonly args: string[],
  ) {}

  async start(): Promise<void> {
    this.#process = this.home.spawn(this.program, this.args, { stdio: ["pipe", "pipe", "ignore"] });
    this.direct = await printedUrl(this.#process);
    this.proxy ||= await listen(createServer({ noDelay: true }, (page) => this.#forward(page)));
  }

  async kill(): Promise<void> {
    this.direct = "";
    if (this.#process) await stop(this.#process, "SIGKILL");
  }

  setOffline(isOffline: boolean): void {
    this.#isOffline = isOffline;
    this.#sockets.forEach((socket) => socket.destroy());
  }

  #forward(page: Socket): void {
    if (this.#isOffline || !this.direct) return void page.destroy();
    const peer = connect(Number(new URL(this.direct).port), "127.0.0.1").setNoDelay();
    const close = () => {
      this.#sockets.delete(page.destroy());
      this.watches.delete(page);
      peer.destroy();
    };
    this.#sockets.add(page);
    page.on("data", (data) => {
      if (data.includes("POST /v1/collections/watch")) this.watches.add(page);
    });
    peer.on("data", (data) => (this.bytes += data.length));
    page.on("error", close).on("close", close).pipe(peer).on("error", close).pipe(page);
  }
}

export class Site {
  readonly #home = new Home();
  readonly home = this.#home.path;
  readonly peers: Peer[] = [];
  /** Uncaught exceptions, failed checks and React's warnings, of all pages. */
  readonly errors: string[] = [];
  origin = "";
  /** What the origin serves, by path. */
  readonly files = new Map<string, string>();
  /** The timeout of the pages' clients. */
  timeoutMs = 10_000;
  readonly #clients: Client[] = [];
  #browser?: BrowserContext;

  constructor(readonly report: (figure: string) => void) {}

  get insecureOrigin(): string {
    return this.origin.replace("127.0.0.1", INSECURE_HOST);
  }

  /** Starts a durable group, and returns a client that bypasses the proxies. */
  async start(size: number): Promise<Client> {
    this.origin = await servePage(this.files);
    writeFileSync(join(this.home, "token"), TOKEN, { mode: 0o600 });
    const args = ["up", "--json", "--http-token-file", "token"];
    args.push("--http-allow-origin", this.origin, "--http-allow-origin", this.insecureOrigin);
    args.push(...(size > 1 ? ["--expect", String(size)] : ["--bootstrap", "alone"]));
    for (let at = 0; at < size; at += 1) {
      await this.addPeer(QUORATE, [...args, "--data-dir", `peer-${at}`]);
    }
    const client = this.client({ token: TOKEN });
    // A new group refuses JSON until it has upgraded its state machine.
    const write = () => client.cell("ready").set(true);
    await until("the group", () => write().then(() => true, () => false));
    return client;
  }

  async addPeer(program: string, args: string[]): Promise<void> {
    const peer = new Peer(this.#home, program, args);
    this.peers.push(peer);
    await peer.start();
  }

  client(options: ClientOptions = {}): Client {
    const addresses = this.peers.map((peer) => peer.direct);
    const client = new Client(addresses, { timeoutMs: PATIENCE_MS, ...options });
    this.#clients.push(client);
    return client;
  }

  /** Runs `quorate` as the administrator, and returns its output. */
  async run(command: string): Promise<string> {
    const args = [...command.split(" "), "--timeout-ms", "60s"];
    const env = { QUORATE_HTTP: this.peers[0]?.direct, QUORATE_HTTP_TOKEN_FILE: "token" };
    return (await promisify(execFile)(QUORATE, args, { cwd: this.home, env })).stdout.trim();
  }

  setOffline(isOffline: boolean): void {
    this.peers.forEach((peer) => peer.setOffline(isOffline));
  }

  async blankTab(): Promise<Page> {
    const args = ["--disable-quic", "--no-proxy-server"];
    args.push(`--host-resolver-rules=MAP ${INSECURE_HOST} 127.0.0.1`);
    const options = { executablePath: CHROMIUM, args };
    this.#browser ??= await chromium.launchPersistentContext(join(this.home, "profile"), options);
    const page = await this.#browser.newPage();
    page.setDefaultTimeout(PATIENCE_MS);
    page.on("pageerror", (error) => this.errors.push(error.message));
    page.on("console", (message) => {
      const isError = message.type() === "error" && !message.text().startsWith("Failed to load");
      if (isError) this.errors.push(message.text());
    });
    return page;
  }

  /** Loads the page in a new tab, or again in `tab`, and opens its `Live`. */
  async load(tab?: Page): Promise<Page> {
    const page = tab ?? (await this.blankTab());
    await page.goto(this.origin);
    const peers = this.peers.map((peer) => peer.proxy);
    const options = { token: TOKEN, timeoutMs: this.timeoutMs };
    await page.evaluate((group) => app.open(group.peers, group.options), { peers, options });
    return page;
  }

  async killBrowser(): Promise<void> {
    const browser = this.#browser!;
    const session = await browser.browser()!.newBrowserCDPSession();
    const { processInfo } = await session.send("SystemInfo.getProcessInfo");
    const closed = browser.waitForEvent("close", { timeout: PATIENCE_MS });
    // Playwright gives the browser a process group of its own.
    process.kill(-processInfo.find(({ type }) => type === "browser")!.id, "SIGKILL");
    await closed;
    this.#browser = undefined;
  }

  async close(): Promise<void> {
    await this.#browser?.close();
    await Promise.all(this.#clients.map((client) => client.close()));
    await Promise.all(this.peers.map((peer) => peer.kill()));
    await this.#home.remove();
  }
}

async function servePage(files: Map<string, string>): Promise<string> {
  const bundle = await build({ entryPoints: ["test/browser/page.ts"], bundle: true, write: false });
  files.set("/", '<!doctype html><main></main><script src="/page.js"></script>');
  files.set("/page.js", bundle.outputFiles[0]!.text);
  const server = createHttpServer(({ url = "" }, response) => {
    response.setHeader("content-type", url.endsWith(".js") ? "text/javascript" : "text/html");
    response.end(files.get(url));
  });
  return listen(server);
}

/** Defines a test that also fails on any error in a page. */
export function siteTest(name: string, body: (site: Site) => Promise<void>): void {
  test(name, needsChromium(), async (context) => {
    const site = new Site((figure) => context.diagnostic(figure));
    context.after(() => site.close());
    await body(site);
    assert.deepEqual(site.errors, []);
  });
}
