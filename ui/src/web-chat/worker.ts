// The service worker, which lets the page load while its peer is unreachable.

// TypeScript cannot load the types of a page and of a worker together.
interface WorkerEvent extends Event {
  request: Request;
  waitUntil(work: Promise<unknown>): void;
  respondWith(response: Promise<Response>): void;
}
declare function addEventListener(type: string, listener: (event: WorkerEvent) => void): void;

const FILES = ["/", "/main.js", "/main.css"];

/** Stores all files or none. */
async function refresh(): Promise<void> {
  const requests = FILES.map((file) => new Request(file, { cache: "no-cache" }));
  await (await caches.open("page")).addAll(requests);
}

addEventListener("install", (event) => event.waitUntil(refresh()));

// The stored copy comes first, because a request to a closed laptop hangs instead of failing.
addEventListener("fetch", (event) => {
  const { origin, pathname } = new URL(event.request.url);
  if (origin !== location.origin || !FILES.includes(pathname)) return;
  event.respondWith(caches.match(pathname).then((stored) => stored ?? fetch(event.request)));
  // After a failure, the next load tries again.
  if (pathname === "/") event.waitUntil(refresh().catch(() => {}));
});

export {};
