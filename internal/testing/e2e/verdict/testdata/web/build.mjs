// Writes the builds of app/ to subdirectories of the working directory.
import { rmSync } from "node:fs";
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { build } from "vite";

const builds = {
  first: {},
  healthy: {},
  "no-assets": {},
  "wrong-base": { base: "/shop/" },
  "named-v1": { script: "assets/app-v1.js" },
  "named-v2": { script: "assets/app-v2.js" },
};
for (const [name, { base, script }] of Object.entries(builds)) {
  await build({
    root: fileURLToPath(new URL("app", import.meta.url)),
    configFile: false,
    base,
    define: { VERSION: JSON.stringify(name) },
    build: { outDir: resolve(name), emptyOutDir: true, rollupOptions: { output: script ? { entryFileNames: script } : {} } },
  });
}
rmSync("no-assets/assets", { recursive: true });
