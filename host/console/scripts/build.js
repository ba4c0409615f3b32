// Builds the files that Go embeds. With --check, fails if they are out of date instead.
import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";

const dist = "../../host/ui/dist";
const maxScriptBytes = 200_000;

const { outputFiles } = await build({
  entryPoints: { app: "src/main.tsx", style: "src/styles/index.css", index: "src/index.html", icon: "src/icon.svg" },
  loader: { ".html": "copy", ".svg": "copy", ".woff2": "file" },
  assetNames: "[name]",
  outdir: dist,
  bundle: true,
  minify: true,
  format: "esm",
  write: false,
  target: ["chrome123", "firefox120", "safari17.5"],
});
const files = new Map(outputFiles.map((file) => [basename(file.path), Buffer.from(file.contents)]));
const bundled = Object.keys(JSON.parse(readFileSync("package.json")).dependencies);
const licenses = bundled.map((name) => `=== ${name}\n\n${readFileSync(`node_modules/${name}/LICENSE`)}`);
files.set("licenses.txt", Buffer.from(licenses.join("\n\n")));

const size = gzipSync(files.get("app.js")).length;
console.log(`scripts: ${size} bytes gzipped, limit ${maxScriptBytes}`);
if (size > maxScriptBytes) process.exit(1);

if (process.argv.includes("--check")) {
  const names = readdirSync(dist);
  if (names.length !== files.size || !names.every((name) => files.get(name)?.equals(readFileSync(`${dist}/${name}`)))) {
    console.error("the embedded console is out of date: run make ui and commit the result");
    process.exit(1);
  }
} else {
  rmSync(dist, { recursive: true, force: true });
  mkdirSync(dist);
  for (const [name, contents] of files) writeFileSync(`${dist}/${name}`, contents);
}
