// Loads the WebAssembly module from beside this file.

import init from "./dialer.js";

/** An import of Node's module would fail in a bundler for browsers. */
declare const process: {
  getBuiltinModule(name: "fs/promises"): { readFile(url: URL): Promise<BufferSource> };
};

let loading: Promise<void> | undefined;

/** Loads the module once. After a failure, the next call tries again. */
export function load(): Promise<void> {
  return (loading ??= instantiate().catch((cause: Error) => {
    loading = undefined;
    throw new Error(
      `cannot load dialer_bg.wasm: ${cause.message}; serve the file beside the script, and ` +
        "allow 'wasm-unsafe-eval' in any content security policy",
      { cause },
    );
  }));
}

async function instantiate(): Promise<void> {
  // Bundlers recognize exactly this expression.
  const url = new URL("./dialer_bg.wasm", import.meta.url);
  const isNode = url.protocol === "file:" && typeof process !== "undefined";
  const source = isNode ? process.getBuiltinModule("fs/promises").readFile(url) : url;
  await init({ module_or_path: source });
}
