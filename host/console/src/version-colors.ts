// A version's colour. Its name proposes one, and the browser remembers the result, so that it is the
// same on every page although it had to differ from the versions beside it.

export type Color = { light: string; dark: string };

// Red is left to failures and limits.
export const palette: Color[] = [
  { light: "#3b74e0", dark: "#6ea0ff" },
  { light: "#d97706", dark: "#fbbf24" },
  { light: "#0d9488", dark: "#2dd4bf" },
  { light: "#d946a8", dark: "#f78ad0" },
  { light: "#6b9b08", dark: "#a3e635" },
  { light: "#6d28d9", dark: "#a56bf5" },
  { light: "#7c4a21", dark: "#b9835a" },
  { light: "#8491a3", dark: "#d5dce6" },
];

export const colorsKey = "colors";
const maxRemembered = 2000;

/** The names are hashed, because the list stays on disk if the user does not sign out. */
type Assignment = [service: number, variant: number, slot: number];

const isAssignment = (item: unknown): item is Assignment =>
  Array.isArray(item) && item.length === 3 && item.every(Number.isInteger) && item[2] in palette;

/** FNV-1a. */
const hash = (text: string) =>
  [...text].reduce((sum, char) => Math.imul(sum ^ char.charCodeAt(0), 0x01000193) >>> 0, 0x811c9dc5);

let parsed: { text: string | null; assignments: Assignment[] } = { text: null, assignments: [] };

/** Returns the assignments of all tabs, oldest first. */
function load() {
  const text = localStorage.getItem(colorsKey);
  if (text === parsed.text) return parsed.assignments;
  try {
    parsed = { text, assignments: JSON.parse(text ?? "[]").filter(isAssignment) };
  } catch {
    parsed = { text, assignments: [] };
  }
  return parsed.assignments;
}

function save(assignments: Assignment[]) {
  parsed.assignments = assignments.slice(-maxRemembered);
  const text = JSON.stringify(parsed.assignments);
  try {
    localStorage.setItem(colorsKey, text);
    parsed.text = text;
  } catch {
    // The storage is full, so the colours last only as long as this tab.
  }
}

/** Numbered versions, such as v1 and v2, follow the palette in every browser. */
function proposedSlot(variant: string) {
  const number = /\d{1,9}$/.exec(variant)?.[0];
  return (number ? Number(number) + palette.length - 1 : hash(variant)) % palette.length;
}

/** Chooses a slot that is not taken, and that none of the service's latest versions has, if there is one. */
function freeSlot(variant: string, taken: Set<number>, ofService: Assignment[]) {
  const recent = ofService.slice(1 - palette.length).map(([, , slot]) => slot);
  const proposed = proposedSlot(variant);
  const candidates = palette.map((_, i) => (proposed + i) % palette.length).filter((slot) => !taken.has(slot));
  return candidates.find((slot) => !recent.includes(slot)) ?? candidates[0] ?? proposed;
}

/**
 * Returns the colours of versions that are shown together, which all differ if the palette has enough.
 * If two already have the same colour, the one that got it later changes, on every page.
 */
export function versionColors(service = "", together: (string | undefined)[]) {
  const serviceId = hash(service);
  const names = [...new Set(together.map((variant) => variant ?? ""))];
  const slots = new Map<string, number>();
  const taken = new Set<number>();
  const ofService = () => load().filter(([id]) => id === serviceId);
  for (const [, variantId, slot] of ofService()) {
    const name = names.find((variant) => hash(variant) === variantId);
    const mustChange = taken.has(slot) && names.length <= palette.length;
    if (name === undefined || mustChange) continue;
    slots.set(name, slot);
    taken.add(slot);
  }
  for (const name of names.filter((variant) => !slots.has(variant))) {
    const slot = freeSlot(name, taken, ofService());
    const others = load().filter(([id, variantId]) => id !== serviceId || variantId !== hash(name));
    save([...others, [serviceId, hash(name), slot]]);
    slots.set(name, slot);
    taken.add(slot);
  }
  return (variant = "") => palette[slots.get(variant) ?? proposedSlot(variant)] as Color;
}

/** The style that gives an element's bars and swatches a colour. */
export const fill = ({ light, dark }: Color) => ({ "--fill": `light-dark(${light}, ${dark})` });
