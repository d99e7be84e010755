// JSON that keeps 64-bit integers. A specification is posted back whole, so it must lose no digit.

export type Json = null | boolean | number | bigint | string | Json[] | { [member: string]: Json };

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Like `JSON.parse`, but an integer that a `number` cannot hold becomes a `bigint`. */
export function parseExact(text: string): unknown {
  let marker = "integer:";
  while (text.includes(marker)) marker += ":";
  const isLarge = (token: string): boolean => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
  const marked = text.replace(STRING_OR_NUMBER, (token) => (isLarge(token) ? `"${marker}${token}"` : token));
  return JSON.parse(marked, (_, value: unknown) =>
    typeof value === "string" && value.startsWith(marker) ? BigInt(value.slice(marker.length)) : value,
  );
}

/** Like `JSON.stringify`, but writes a `bigint` as a number. */
export function stringifyExact(value: unknown, indent = 0): string {
  const plain = JSON.stringify(value, (_, it: unknown) => (typeof it === "bigint" ? 0 : it));
  let marker = "integer:";
  while (plain.includes(marker)) marker += ":";
  const marked = JSON.stringify(value, (_, it: unknown) => (typeof it === "bigint" ? `${marker}${it}` : it), indent);
  return marked.replace(new RegExp(`"${marker}(-?\\d+)"`, "g"), "$1");
}
