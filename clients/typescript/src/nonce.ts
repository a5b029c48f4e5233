// The nonce that tells a write from an equal one of a copy of this process.

type Random = Pick<Crypto, "getRandomValues">;

/** Node 18 has no global `crypto`. The variable hides the module from bundlers. */
async function load(name = "node:crypto"): Promise<Random | undefined> {
  const loading = import(/* webpackIgnore: true */ /* @vite-ignore */ name);
  return ((await loading.catch(() => undefined)) as { webcrypto: Random } | undefined)?.webcrypto;
}

let loaded: Promise<Random | undefined> | undefined;

/** Returns 32 random hex digits, or `undefined` if the platform has no source of them. */
export async function nonce(): Promise<string | undefined> {
  const random = (globalThis.crypto as Random | undefined) ?? (await (loaded ??= load()));
  const words = random?.getRandomValues(new Uint32Array(4));
  return words && Array.from(words, (it) => it.toString(16).padStart(8, "0")).join("");
}
