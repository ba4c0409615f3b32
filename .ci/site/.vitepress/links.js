// Adapts links that were written for the repository, and checks those of the rendered site.
import { cpSync, existsSync, readFileSync, statSync } from "node:fs";
import { join, posix } from "node:path";
import { filesIn, isPage, pageName } from "./pages.js";

const external = /^([a-z]+:|\/\/)/;

// sourceCopy names a source file's copy. Browsers show a .txt file instead of downloading it.
function sourceCopy(name) {
  return `source/${name.replace(/(^|\/)\./g, "$1_")}.txt`;
}

// rewriteLinks points a link to a source file at its copy, and adds the file to sources.
// A link to a directory without an index becomes its text, with the path as a tooltip.
export function rewriteLinks(md, root, sources) {
  const rewrite = (open, close, page) => {
    const href = open.attrGet("href");
    const [file, anchor] = href.split("#");
    let name = posix.join(posix.dirname(page), decodeURI(file));
    if (file === "" || external.test(href) || !existsSync(join(root, name))) {
      return;
    }
    if (existsSync(join(root, name, "README.md")) && isPage(posix.join(name, "README.md"))) {
      name = posix.join(name, "README.md");
    }
    if (isPage(name)) {
      open.attrSet("href", `/${pageName(name)}${anchor ? `#${anchor}` : ""}`);
    } else if (statSync(join(root, name)).isDirectory()) {
      Object.assign(open, { type: "span_open", tag: "span", attrs: [["title", `${name} in the repository`]] });
      Object.assign(close, { type: "span_close", tag: "span" });
    } else {
      sources.add(name);
      open.attrSet("href", `/${sourceCopy(name)}`);
    }
  };
  md.core.ruler.push("repository-links", ({ tokens, env }) => {
    let open;
    for (const token of tokens.flatMap((block) => block.children ?? [])) {
      if (token.type === "link_open") {
        open = token;
      } else if (token.type === "link_close") {
        rewrite(open, token, env.relativePath);
      }
    }
  });
}

export function copySources(root, sources, outDir) {
  for (const name of sources) {
    cpSync(join(root, name), join(outDir, sourceCopy(name)), { dereference: true });
  }
}

// brokenLinks returns a line for each link of the rendered site whose file or anchor is missing.
export function brokenLinks(outDir) {
  const files = new Set(filesIn(outDir, "."));
  const pages = new Map();
  for (const name of [...files].filter((file) => file.endsWith(".html") && file !== "404.html")) {
    pages.set(name, readFileSync(join(outDir, name), "utf8"));
  }
  const broken = new Set();
  for (const [page, html] of pages) {
    for (const [, href] of html.matchAll(/<a\b[^>]*? href="([^"]*)"/g)) {
      if (external.test(href)) {
        continue;
      }
      const url = new URL(href, `file:///${page}`);
      const file = decodeURIComponent(url.pathname).replace(/\/$/, "/index.html").slice(1);
      const anchor = decodeURIComponent(url.hash.slice(1));
      if (!files.has(file)) {
        broken.add(`${page}: missing file ${href}`);
      } else if (anchor !== "" && pages.has(file) && !pages.get(file).includes(` id="${anchor}"`)) {
        broken.add(`${page}: missing anchor ${href}`);
      }
    }
  }
  return [...broken];
}
