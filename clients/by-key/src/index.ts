// The public names of the package.

import type { Transport } from "quorate";
import { load } from "./load.js";
import { KeyTransport } from "./transport.js";

export interface ByKeyOptions {
  /**
   * Receives the connection string with the current members, whenever they change. Store it in
   * place of the previous string, whose members may all be replaced. It contains the same token.
   */
  onChange?: (connectionString: string) => void;
}

/**
 * Returns the transport for one `Client`. The first call loads the WebAssembly module. No member is
 * dialed before the client's first request.
 *
 * Rejects with an `Error` if the string is damaged or has no usable relay, or if the module cannot
 * be loaded. No error repeats the string or its token.
 */
export async function byKey(
  connectionString: string,
  options: ByKeyOptions = {},
): Promise<Transport> {
  if (typeof connectionString !== "string" || connectionString === "") {
    throw new Error(
      "the connection string is missing: `quorate token create --connection-string` prints one",
    );
  }
  const { onChange = () => {}, ...unknown } = options;
  if (typeof onChange !== "function" || Object.keys(unknown).length > 0) {
    throw new Error("the only option of byKey is the function onChange");
  }
  if (typeof WebSocket === "undefined") {
    throw new Error("a relay needs WebSocket: use a browser, or Node 26 or later");
  }
  await load();
  return new KeyTransport(connectionString, onChange);
}
