// Selects the files that the site shows.
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { dirname, join, posix } from "node:path";

const published = ["README.md", "CHANGELOG.md", "PLUGINS.md", "examples/README.md", "docs"];
const commentLine = /^<!--.*-->$/gm;

export function isPage(name) {
  return name.endsWith(".md") && published.some((top) => name === top || name.startsWith(`${top}/`));
}

// pageName returns a page's name on the site, where a README is its directory's index.
export function pageName(name) {
  return name.replace(/(^|\/)README\.md$/, "$1index.md");
}

export function* filesIn(root, name) {
  if (!existsSync(join(root, name))) {
    return;
  }
  if (!statSync(join(root, name)).isDirectory()) {
    yield name;
    return;
  }
  for (const entry of readdirSync(join(root, name))) {
    yield* filesIn(root, posix.join(name, entry));
  }
}

// stagePages copies the pages and their images into dir, from where the generator finds its own modules.
export function stagePages(root, dir) {
  rmSync(dir, { recursive: true, force: true });
  for (const name of published.flatMap((top) => [...filesIn(root, top)])) {
    const target = join(dir, pageName(name));
    mkdirSync(dirname(target), { recursive: true });
    if (isPage(name)) {
      writeFileSync(target, readFileSync(join(root, name), "utf8").replace(commentLine, ""));
    } else {
      cpSync(join(root, name), target);
    }
  }
}
