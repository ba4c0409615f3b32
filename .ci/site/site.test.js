import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { test } from "node:test";
import MiniSearch from "minisearch"; // the version that VitePress uses
import { miniSearch } from "./.vitepress/search.js";

// build renders a manual whose only guide has the given text.
function build(t, guide) {
  const root = mkdtempSync(join(tmpdir(), "site-"));
  t.after(() => rmSync(root, { recursive: true }));
  const files = {
    "README.md": "# Home\n\n## The `a.b` key, 2\n",
    "docs/README.md": "# Manual\n\n## Tasks\n\n- [Guide](guides/guide.md)\n",
    "docs/guides/guide.md": `# A guide\n\n${guide}\n`,
    ".ci/run": "echo run\n",
  };
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(root, name)), { recursive: true });
    writeFileSync(join(root, name), text);
  }
  const env = { ...process.env, SITE_SOURCE: root };
  const { status, stdout, stderr } = spawnSync("npm", ["run", "build"], { env, encoding: "utf8" });
  return { status, output: stdout + stderr, read: (name) => readFileSync(join(root, ".cache/site", name), "utf8") };
}

test("text stays text, and links lead to pages and sources", (t) => {
  const links = "[key](../../README.md#the-ab-key-2) [script](../../.ci/run) [directory](../../.ci)";
  const site = build(t, `<!-- generated -->\n\n{{canary}} \`{{stable}}\` <name> :smile: {port}\n\n${links}`);
  assert.equal(site.status, 0, site.output);
  const html = site.read("docs/guides/guide.html");
  assert.match(html, /\{\{canary\}\} <code>\{\{stable\}\}<\/code> &lt;name&gt; :smile: \{port\}/);
  assert.match(html, /href="\/source\/_ci\/run\.txt"/);
  assert.match(html, /<span title="\.ci in the repository">directory<\/span>/);
  assert.doesNotMatch(html, /generated/);
  assert.equal(site.read("source/_ci/run.txt"), "echo run\n");
  assert.match(site.read("index.html"), /href="\/docs\/guides\/guide\.html"/);
});

test("a broken link or anchor fails the build", (t) => {
  const site = build(t, "[a](gone.md) [b](../../gone.go) [c](../README.md#gone) [d](#absent)");
  assert.notEqual(site.status, 0);
  for (const problem of [/file \S*gone\.html/, /file \S*gone\.go/, /anchor \S*#gone/, /anchor #absent/]) {
    assert.match(site.output, problem);
  }
});

test("a search for a flag or a setting finds only the pages that name it", () => {
  const index = new MiniSearch({ fields: ["text"], ...miniSearch.options });
  index.addAll([
    { id: "names", text: "Use `--no-fallback`, or set `min_requests`." },
    { id: "words", text: "There is no fallback below the min of requests." },
  ]);
  const find = (query) => index.search(query, miniSearch.searchOptions).map((result) => result.id).sort();
  assert.deepEqual(find("--no-fallback"), ["names"]);
  assert.deepEqual(find("MIN_REQUESTS"), ["names"]);
  assert.deepEqual(find("fallback, requests"), ["names", "words"]);
  assert.deepEqual(find("?"), []);
});
