// A static page that imports both packages without a bundler, and Chromium to visit it.

import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { type Browser, chromium, type Page } from "playwright-core";
import type * as Quorate from "quorate";
import type * as ByKey from "quorate-by-key";
import type * as QuorateLive from "quorate/live";
import { CHROMIUM, NO_CHROMIUM, PATIENCE_MS } from "./processes.js";

declare global {
  const Client: typeof Quorate.Client;
  const Live: typeof QuorateLive.Live;
  const byKey: typeof ByKey.byKey;
}

const PAGE = '<!doctype html><script type="module" src="/page.js"></script>';

const SCRIPT = `
import { Client } from "/node_modules/quorate/dist/index.js";
import { Live } from "/node_modules/quorate/dist/live/index.js";
import { byKey } from "/dist/index.js";
Object.assign(globalThis, { Client, Live, byKey });
addEventListener("securitypolicyviolation", (event) => reportError(new Error(event.blockedURI)));
`;

/** A tab, and everything that it has done visibly. */
export interface Visit {
  page: Page;
  urls: string[];
  logs: string[];
  /** Uncaught errors, and violations of the content security policy. */
  errors: string[];
  openSockets: number;
}

export class Site {
  origin = "";
  #policy = "";
  #browser?: Browser;
  readonly #server = createServer((request, response) => {
    const { pathname } = new URL(request.url ?? "", this.origin);
    this.#respond(pathname, response).catch(() => response.writeHead(404).end());
  });

  async start(relay: string): Promise<void> {
    this.#policy =
      "default-src 'self'; script-src 'self' 'wasm-unsafe-eval'; " +
      `connect-src 'self' ${relay.replace("http", "ws")}`;
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    this.origin = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
    const args = ["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
    if (!CHROMIUM) throw new Error(NO_CHROMIUM);
    this.#browser = await chromium.launch({ executablePath: CHROMIUM, args });
  }

  /** Opens the page with an empty cache and empty storage. */
  async visit(): Promise<Visit> {
    const page = await this.#browser!.newPage();
    const visit: Visit = { page, urls: [], logs: [], errors: [], openSockets: 0 };
    page.setDefaultTimeout(PATIENCE_MS);
    page.on("console", (message) => visit.logs.push(message.text()));
    page.on("pageerror", (error) => visit.errors.push(error.message));
    page.on("request", (request) => visit.urls.push(request.url()));
    page.on("websocket", (socket) => {
      visit.urls.push(socket.url());
      visit.openSockets += 1;
      socket.on("close", () => (visit.openSockets -= 1));
    });
    await page.goto(this.origin);
    return visit;
  }

  async stop(): Promise<void> {
    await this.#browser?.close();
    this.#server.close();
  }

  async #respond(path: string, response: ServerResponse): Promise<void> {
    const send = (type: string, body: string | Buffer) => {
      response.writeHead(200, { "content-type": type, "content-security-policy": this.#policy });
      response.end(body);
    };
    if (path === "/") return send("text/html", PAGE);
    if (path === "/page.js") return send("text/javascript", SCRIPT);
    const file = await readFile(new URL(`..${path}`, import.meta.url));
    send(path.endsWith(".wasm") ? "application/wasm" : "text/javascript", file);
  }
}
