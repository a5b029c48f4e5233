// The public names of `quorate/live`.

/// <reference lib="esnext.disposable" preserve="true" />

export { Live } from "./live.js";
export type * from "./types.js";
