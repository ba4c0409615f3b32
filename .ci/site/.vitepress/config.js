// The configuration of make docs-site. Its test sets SITE_SOURCE to render another tree.
import { resolve } from "node:path";
import { fileURLToPath } from "node:url";
import { slug } from "github-slugger";
import { brokenLinks, copySources, rewriteLinks } from "./links.js";
import { sidebar } from "./navigation.js";
import { stagePages } from "./pages.js";
import { miniSearch } from "./search.js";

const site = fileURLToPath(new URL("..", import.meta.url));
const root = resolve(process.env.SITE_SOURCE ?? resolve(site, "../.."));
const outDir = resolve(root, ".cache/site");
const srcDir = resolve(site, ".pages");
const linkedSources = new Set();

stagePages(root, srcDir);

// asPlainMarkdown turns off the syntax that GitHub lacks, so that {{canary}} and :name: stay text.
function asPlainMarkdown(md) {
  md.disable("emoji");
  const render = md.renderer.render.bind(md.renderer);
  md.renderer.render = (...args) => `<div v-pre>${render(...args)}</div>`;
}

export default {
  title: "Dodona",
  description: "The manual of Dodona",
  srcDir,
  outDir,
  metaChunk: true,
  head: [
    ["link", { rel: "icon", href: "data:," }],
    ["style", {}, ".VPDoc .content-container { max-width: 60rem !important }"], // for 100 columns of output
  ],
  ignoreDeadLinks: true, // buildEnd checks them, with their anchors and the navigation
  markdown: {
    html: false,
    linkify: false,
    languageAlias: { caddyfile: "nginx" },
    attrs: { disable: true },
    anchor: { slugify: slug },
    config(md) {
      asPlainMarkdown(md);
      rewriteLinks(md, root, linkedSources);
    },
  },
  themeConfig: {
    nav: [{ text: "Manual", link: "/docs/" }],
    sidebar: sidebar(root),
    outline: [2, 3],
    search: { provider: "local", options: { detailedView: true, miniSearch } },
  },
  vite: { build: { chunkSizeWarningLimit: 8000 } }, // the search index is one file
  buildEnd() {
    copySources(root, linkedSources, outDir);
    const broken = brokenLinks(outDir);
    if (broken.length > 0) {
      throw new Error(`broken links:\n${broken.join("\n")}`);
    }
  },
};
