// Bundles the pages into the crates that embed them. With `--check`, only compares.

import { createHash } from "node:crypto";
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { dirname } from "node:path";
import { buildSync } from "esbuild";

/** Returns one minified file, with the licences of the packages in it. */
function bundle(entry: string): string {
  const { outputFiles, metafile } = buildSync({
    entryPoints: [entry],
    bundle: true,
    minify: true,
    lineLimit: 500,
    target: ["es2022", "chrome123", "firefox120", "safari17.5"],
    legalComments: "none",
    metafile: true,
    write: false,
  });
  const packages = Object.keys(metafile.inputs).flatMap(
    (path) => /^node_modules\/([^/]+)/.exec(path)?.[1] ?? [],
  );
  const notices = [...new Set(packages)].sort().map(licence).join("");
  return notices + (outputFiles[0]?.text ?? "");
}

function licence(name: string): string {
  const file = readdirSync(`node_modules/${name}`).find((it) => /^licen[cs]e/i.test(it));
  if (!file) throw new Error(`the package ${name} has no licence file`);
  const text = readFileSync(`node_modules/${name}/${file}`, "utf8").replace(/[ \t\r]+$/gm, "");
  return `/*! ${name}\n\n${text.trim()}\n*/\n`;
}

/** Returns the viewer as one page, whose policy allows only its own script and style. */
function viewer(): string {
  const script = bundle("src/viewer/main.tsx");
  const style = bundle("src/viewer/viewer.css");
  const hash = (text: string) => `'sha256-${createHash("sha256").update(text).digest("base64")}'`;
  const parts: Record<string, string> = {
    script,
    style,
    policy: `default-src 'none'; script-src ${hash(script)}; style-src ${hash(style)}; img-src data:; base-uri 'none'; form-action 'none'`,
  };
  const page = readFileSync("src/viewer/viewer.html", "utf8");
  return page.replace(/\{\{(\w+)\}\}/g, (_, name: string) => parts[name] ?? "");
}

const outputs = {
  "../crates/quorate-http/assets/index.html": readFileSync("src/dashboard/index.html", "utf8"),
  "../crates/quorate-http/assets/app.js": bundle("src/dashboard/main.tsx"),
  "../crates/quorate-http/assets/app.css": bundle("src/dashboard/dashboard.css"),
  "../crates/quorate-sim/assets/viewer.html": viewer(),
  "../examples/web-chat/assets/index.html": readFileSync("src/web-chat/index.html", "utf8"),
  "../examples/web-chat/assets/main.js": bundle("src/web-chat/main.tsx"),
  "../examples/web-chat/assets/main.css": bundle("src/web-chat/main.css"),
  "../examples/web-chat/assets/worker.js": bundle("src/web-chat/worker.ts"),
};

for (const [path, text] of Object.entries(outputs)) {
  // Cargo would rebuild a crate whose file has only a new time.
  if (existsSync(path) && readFileSync(path, "utf8") === text) continue;
  if (!process.argv.includes("--check")) {
    mkdirSync(dirname(path), { recursive: true });
    writeFileSync(path, text);
  } else {
    console.error(`${path} is out of date; run \`just ui\` and commit the result`);
    process.exitCode = 1;
  }
}
