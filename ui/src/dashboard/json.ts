// Takes JSON apart without parsing its values. `JSON.parse` would round integers above 2^53, turn
// 1.0 into 1, and reorder numeric field names.

/** Returns the JSON of each element of an array. In an object, names and values alternate. */
export function elements(json: string): string[] {
  const parts: string[] = [];
  let [depth, start, quoted] = [0, json.search(/[[{]/) + 1, false];
  for (let at = 0; at < json.length; at++) {
    const character = json.charAt(at);
    if (character === '"') quoted = !quoted;
    else if (character === "\\") at++;
    else if (quoted) continue;
    else if ("[{".includes(character)) depth++;
    else if (depth === 1 && ",:]}".includes(character)) {
      parts.push(json.slice(start, at).trim());
      start = at + 1;
    } else if ("]}".includes(character)) depth--;
  }
  return parts.filter(Boolean);
}

/** The JSON of each field of an object. */
export type Fields = Partial<Record<string, string>>;

export function fields(json: string): Fields {
  const parts = elements(json);
  return Object.fromEntries(
    parts.flatMap((part, at) => (at % 2 ? [] : [[JSON.parse(part), parts[at + 1]]])),
  );
}
