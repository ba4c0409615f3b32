// Builds the sidebar from the manual's index.
import { readFileSync } from "node:fs";
import { join, posix } from "node:path";
import { isPage, pageName } from "./pages.js";

const index = "docs/README.md";
const link = /\[[^\]]+\]\(([^)#]+)[^)]*\)/g;
const section = /^## (.+)/;
const boldLine = /^\*\*(.+)\*\*$/;
const labelledRow = /^\| ([^[|]+) \| \[/;

function linkedPages(page, text) {
  return [...text.matchAll(link)].map((match) => posix.join(posix.dirname(page), match[1])).filter(isPage);
}

// entry returns a page's item. The index of a subdirectory of docs contains the pages beside it.
function entry(root, page) {
  const text = readFileSync(join(root, page), "utf8");
  const title = text.match(/^# (.+)/m)?.[1] ?? page;
  const item = { text: title.replaceAll("`", ""), link: `/${pageName(page).replace(/(index)?\.md$/, "")}` };
  if (!page.startsWith("docs/") || !page.endsWith("/README.md")) {
    return item;
  }
  const isBeside = (other) => other !== page && posix.dirname(other) === posix.dirname(page);
  const children = new Set(linkedPages(page, text).filter(isBeside));
  return { ...item, collapsed: true, items: [...children].map((child) => entry(root, child)) };
}

// sidebar has a group for each section of the index, and a subgroup for each bold line or labelled table row.
export function sidebar(root) {
  const groups = [{ text: "Start", items: [{ text: "Contents", link: "/docs/" }] }];
  const listed = new Set();
  let current = groups[0];
  for (const line of readFileSync(join(root, index), "utf8").split("\n")) {
    const heading = line.match(section);
    const label = line.match(boldLine) ?? line.match(labelledRow);
    if (heading) {
      current = { text: heading[1], collapsed: heading[1] !== "Tasks", items: [] };
      groups.push(current);
    } else if (label) {
      current = { text: label[1], collapsed: true, items: [] };
      groups.at(-1).items.push(current);
    }
    // A link in the introduction must not take a page out of its section.
    const isIntroduction = groups.length === 1 && !/^\d+\. /.test(line);
    for (const page of linkedPages(index, line)) {
      const belongsElsewhere = isIntroduction && posix.dirname(page) !== "docs";
      if (!listed.has(page) && !belongsElsewhere) {
        listed.add(page);
        current.items.push(entry(root, page));
      }
    }
  }
  return groups;
}
