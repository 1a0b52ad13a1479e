/** The usage as `atelier usage --excel` prints it. Pure. */

import type { Schemas } from "../wire";

const TOTALS = ["jobs", "images", "megapixel_steps", "engine_seconds", "tokens"] as const;
/** A word is a month if it has three letters or more, and one of these starts with it. */
const MONTHS =
  " january february march april may june july august september october november december" +
  " märz mrz mai juni juli oktober dezember";
/** The words that may follow a digit in a number, a date or a time. */
const UNIT = /^([etzap年月日时時分秒]|am|pm)$/;

export function usageCsv(rows: Schemas["UsageRow"][]): string {
  const lines = rows.map((row) => [textCell(row.tenant), ...TOTALS.map((name) => row[name])]);
  return `\ufeff${[["tenant", ...TOTALS], ...lines].join("\n")}\n`;
}

function textCell(name: string): string {
  const text = name.replace(/[\p{Cc}\u2028-\u202e\u2066-\u2069]/gu, " ");
  const cell = isConverted(text) ? `'${text}` : text;
  return /[",]/.test(cell) ? `"${cell.replaceAll('"', '""')}"` : cell;
}

/** Whether a spreadsheet may read a text as a formula, or as a value that it shows differently. */
function isConverted(text: string): boolean {
  // Excel shows up to 11 digits as they are.
  if (/^(0|[1-9]\d{0,10})$/.test(text)) return false;
  if (/^'|^\s*([=+\-@]|(true|false)\s*$)/i.test(text)) return true;
  const plain = text.trim().toLowerCase();
  const words = [...plain.matchAll(/\p{Alphabetic}+/gu)];
  const isPartOfValue = ({ 0: word, index }: RegExpExecArray) =>
    (word.length >= 3 && MONTHS.includes(` ${word}`)) || (index > 0 && UNIT.test(word));
  return /\p{N}/u.test(text) && words.every(isPartOfValue);
}
