// Bundles the page into dist/, again at each change with --watch, or its unit tests into build/tests/ with --tests.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { parseArgs } from "node:util";
import { gzipSync } from "node:zlib";
import { build, context } from "esbuild";

/** The most that all files may have together, in bytes after gzip. */
const BUDGET = 250_000;
const ROOT = dirname(fileURLToPath(import.meta.url));
const MAIN = "src/main.tsx";
const ICON = "src/icon.svg";

/**
 * The files of the page, by their paths in dist/.
 * @param {import("esbuild").OutputFile[]} files
 * @param {import("esbuild").Metafile} meta
 * @returns {Map<string, Uint8Array>}
 */
function assemble(files, meta) {
  const outputs = Object.entries(meta.outputs);
  const [script, main] = outputs.find(([, it]) => it.entryPoint === MAIN) ?? [];
  const [icon] = outputs.find(([path, it]) => path.endsWith(".svg") && ICON in it.inputs) ?? [];
  if (!script || !icon || !main?.cssBundle) throw new Error("esbuild has left out the script, the styles or the icon");
  /** @type {(path: string) => string} */
  const url = (path) => `assets/${basename(path)}`;
  const styles = url(main.cssBundle);
  const imports = main.imports.filter((it) => it.kind === "import-statement");
  const head = [
    `<link rel="icon" href="${url(icon)}">`,
    `<link rel="stylesheet" href="${styles}">`,
    ...imports.map((it) => `<link rel="modulepreload" href="${url(it.path)}">`),
    `<script type="module" src="${url(script)}"></script>`,
  ];
  const html = readFileSync(join(ROOT, "src/index.html"), "utf8").replace("<!-- assets -->", head.join("\n    "));
  // The main style sheet includes those of the modules that are loaded later.
  const needed = files.filter((file) => !file.path.endsWith(".css") || url(file.path) === styles);
  /** @type {Map<string, Uint8Array>} */
  const page = new Map(needed.map((file) => [url(file.path), file.contents]));
  return page.set("index.html", Buffer.from(html));
}

/**
 * @param {string} directory
 * @param {Map<string, Uint8Array>} page
 */
function write(directory, page) {
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(join(directory, "assets"), { recursive: true });
  let total = 0;
  for (const [path, contents] of page) {
    const compressed = gzipSync(contents, { level: 9 });
    writeFileSync(join(directory, path), contents);
    writeFileSync(join(directory, `${path}.gz`), compressed);
    total += compressed.length;
  }
  console.log(`${page.size} files, ${Math.round(total / 1000)} kB compressed`);
  if (total > BUDGET) throw new Error(`the page is larger than ${BUDGET / 1000} kB`);
}

/**
 * @param {string} directory
 * @returns {import("esbuild").BuildOptions}
 */
function pageOptions(directory) {
  /** @type {(result: import("esbuild").BuildResult) => void} */
  const finish = ({ errors, outputFiles, metafile }) => {
    if (errors.length === 0 && outputFiles && metafile) write(directory, assemble(outputFiles, metafile));
  };
  return {
    absWorkingDir: ROOT,
    entryPoints: [MAIN, ICON],
    outdir: "dist/assets",
    entryNames: "[name]-[hash]",
    loader: { ".svg": "copy" },
    bundle: true,
    splitting: true,
    minify: true,
    format: "esm",
    target: ["chrome120", "firefox124", "safari17.4"],
    metafile: true,
    write: false,
    logLevel: "warning",
    plugins: [{ name: "page", setup: (it) => it.onEnd(finish) }],
  };
}

/** What the browsers have and Node.js 18, which is Debian 12's and Ubuntu 24.04's, lacks. */
const POLYFILLS = `
Array.prototype.toSorted ??= function (compare) { return [...this].sort(compare); };
Array.prototype.toReversed ??= function () { return [...this].reverse(); };`;

async function buildTests() {
  const sources = readdirSync(join(ROOT, "src"), { recursive: true, encoding: "utf8" });
  const tests = sources.filter((path) => path.endsWith(".test.ts"));
  rmSync(join(ROOT, "build/tests"), { recursive: true, force: true });
  await build({
    absWorkingDir: ROOT,
    entryPoints: tests.map((path) => ({ in: `src/${path}`, out: path.replaceAll("/", "-").slice(0, -3) })),
    outdir: "build/tests",
    bundle: true,
    format: "esm",
    platform: "node",
    banner: { js: POLYFILLS },
    sourcemap: "inline",
  });
}

const { values } = parseArgs({
  options: { out: { type: "string" }, watch: { type: "boolean" }, tests: { type: "boolean" } },
});
const options = pageOptions(values.out ?? join(ROOT, "dist"));
if (values.tests) await buildTests();
else if (values.watch) await (await context(options)).watch();
else await build(options);
