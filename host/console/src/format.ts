/** Protobuf JSON encodes 64-bit integers as strings and omits zeros. */
export type Numeric = number | string | undefined;

export const none = "–";
export const num = (value: Numeric) => Number(value ?? 0);
export const sum = (values: Numeric[]) => values.reduce<number>((total, value) => total + num(value), 0);
export const count = (value: Numeric) => String(num(value)).replace(/\B(?=(\d{3})+$)/g, ",");
export const plural = (value: Numeric, noun: string) => `${count(value)} ${noun}${num(value) === 1 ? "" : "s"}`;
export const decimal = (value: number) =>
  Math.abs(value) >= 100 ? count(Math.round(value)) : String(Number(value.toPrecision(3)));
export const percent = (value: number) => `${decimal(value)}%`;
export const share = (basisPoints: Numeric) => `${num(basisPoints) / 100}%`;
export const errorRate = (errors: Numeric, requests: Numeric) =>
  num(requests) ? percent((100 * num(errors)) / num(requests)) : none;
export const millis = (ms: number) => (ms >= 1000 ? `${decimal(ms / 1000)} s` : `${decimal(ms)} ms`);
export const latency = (us: Numeric) => (num(us) ? millis(num(us) / 1000) : none);

export const capitalize = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);

/** Turns STATE_ROLLED_BACK into "Rolled back". */
export const label = (value = "") =>
  capitalize(
    value
      .replace(/^(STATE|VERDICT|REASON)_/, "")
      .replaceAll("_", " ")
      .toLowerCase(),
  );

export function bytes(value: Numeric) {
  const power = Math.min(4, Math.floor(Math.log2(num(value) || 1) / 10));
  return `${decimal(num(value) / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

export function duration(ms: number) {
  const s = Math.max(0, Math.floor(ms / 1000));
  const parts = [
    `${Math.floor(s / 86400)}d`,
    `${Math.floor(s / 3600) % 24}h`,
    `${Math.floor(s / 60) % 60}m`,
    `${s % 60}s`,
  ];
  return (
    parts
      .filter((part) => !part.startsWith("0"))
      .slice(0, 2)
      .join(" ") || "0s"
  );
}

export const clock = (ms: Numeric) => new Date(num(ms)).toTimeString().slice(0, 8);
export const clockUTC = (ms: Numeric) => new Date(num(ms)).toISOString().slice(11, 19);
export const day = (ms: Numeric) => new Date(num(ms)).toDateString().slice(4, 10).replace(" 0", " ");

/** Escapes control characters, including those that would reverse the text after a route's name. */
export const printable = (text = "") =>
  text.replace(
    /(?![\t\n])[\p{Cc}\p{Bidi_Control}]/gu,
    (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`,
  );
