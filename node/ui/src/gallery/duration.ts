/** Durations in words. */

const UNIT_SECONDS = { day: 86_400, hour: 3_600, minute: 60, second: 1 };
type Unit = keyof typeof UNIT_SECONDS;
const UNITS = Object.keys(UNIT_SECONDS) as Unit[];

/** Creating a formatter is too slow to do for every cell while scrolling. */
const formatters = new Map<string, Intl.NumberFormat>();

/** Uses the largest unit that needs no rounding: "7 days", "36 hours". */
export function exactDuration(seconds: number, locale: string): string {
  return format(seconds, locale, (size) => seconds >= size && seconds % size === 0);
}

/** Rounds to the largest unit that fits twice. */
export function roundedDuration(seconds: number, locale: string): string {
  return format(seconds, locale, (size) => seconds >= 2 * size);
}

function format(seconds: number, locale: string, fits: (unitSeconds: number) => boolean): string {
  const unit = UNITS.find((name) => fits(UNIT_SECONDS[name])) ?? "second";
  const key = `${locale} ${unit}`;
  const formatter =
    formatters.get(key) ??
    new Intl.NumberFormat(locale, { style: "unit", unit, unitDisplay: "long" });
  formatters.set(key, formatter);
  return formatter.format(Math.round(seconds / UNIT_SECONDS[unit]));
}
