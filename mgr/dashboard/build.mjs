// Builds src/ into dist/, or into the directory that the argument names. Called by `./dev dashboard`.
import { build } from "esbuild";
import { copyFile, mkdir, readFile } from "node:fs/promises";
import { argv } from "node:process";

const outdir = argv[2] ?? "dist";
// The licenses of the bundled libraries require their text in every copy.
const { dependencies } = JSON.parse(await readFile("package.json", "utf8"));
const notice = async (name) => `/*! ${name}\n${await readFile(`node_modules/${name}/LICENSE`, "utf8")}*/`;
const notices = await Promise.all(Object.keys(dependencies).map(notice));
await mkdir(outdir, { recursive: true });
await build({
  entryPoints: { dashboard: "src/main.jsx" },
  outdir,
  bundle: true,
  minify: true,
  target: ["es2021"],
  format: "iife",
  legalComments: "inline",
  footer: { js: notices.join("\n") },
  jsx: "automatic",
  jsxImportSource: "preact",
  logLevel: "info",
});
for (const file of ["index.html", "icon.svg"]) await copyFile(`src/${file}`, `${outdir}/${file}`);
