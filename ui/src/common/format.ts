// Numbers, sizes, times and untrusted text, as the pages show them.

export const NONE = "\u2013";

export function count(value: number | null | undefined): string {
  return value == null ? NONE : Math.round(value).toLocaleString("en-US");
}

/** Returns three significant digits, without trailing zeros. */
function short(value: number): string {
  return value >= 100 ? count(value) : String(Number(value.toPrecision(3)));
}

export function size(bytes: number): string {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(bytes, 1)) / 10), units.length - 1);
  return `${short(bytes / 1024 ** power)} ${units[power]}`;
}

export function duration(ms: number | null | undefined): string {
  if (ms == null) return NONE;
  if (ms < 1_000) return `${short(ms)} ms`;
  if (ms < 120_000) return `${short(ms / 1_000)} s`;
  return ms < 7_200_000 ? `${short(ms / 60_000)} min` : `${short(ms / 3_600_000)} h`;
}

/** Says when an item expires: after the rest of its TTL, or with its lease. */
export function expiry(remainingMs?: number | null, lease?: string | null): string {
  if (remainingMs != null) return `in ${duration(remainingMs)}`;
  return lease ? `with lease ${lease}` : NONE;
}

export function shortId(id: string): string {
  return id.slice(0, 10);
}

/** Escapes control and formatting characters, which could hide or reorder the text around them. */
export function visible(text: string): string {
  return text.replace(/[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (character) =>
    character === "\n" ? "\\n" : `\\u{${character.codePointAt(0)?.toString(16)}}`,
  );
}

export function truncate(text: string, most: number): string {
  const characters = [...text.slice(0, 2 * most + 1)];
  return characters.length > most ? `${characters.slice(0, most - 1).join("")}\u2026` : text;
}
