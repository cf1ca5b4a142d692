// Builds src/ into dist/, or into the directory that the argument names. Called by `./dev dashboard`.
import { build } from "esbuild";
import { copyFile, mkdir } from "node:fs/promises";
import { argv } from "node:process";

const outdir = argv[2] ?? "dist";
await mkdir(outdir, { recursive: true });
await build({
  entryPoints: { dashboard: "src/main.jsx" },
  outdir,
  bundle: true,
  minify: true,
  target: ["es2021"],
  format: "iife",
  legalComments: "inline",
  jsx: "automatic",
  jsxImportSource: "preact",
  logLevel: "info",
});
for (const file of ["index.html", "icon.svg"]) await copyFile(`src/${file}`, `${outdir}/${file}`);
