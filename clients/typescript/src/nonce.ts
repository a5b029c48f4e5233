// The nonce that tells a write from an equal one of a copy of this process.

/** Returns 32 random hex digits, or `undefined` if the platform has no source of them. */
export function nonce(): string | undefined {
  const random = globalThis.crypto as Crypto | undefined;
  const words = random?.getRandomValues(new Uint32Array(4));
  return words && Array.from(words, (it) => it.toString(16).padStart(8, "0")).join("");
}
