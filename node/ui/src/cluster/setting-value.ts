/** Shows and reads the settings that are durations as people write them. Pure. */

import { exactDuration } from "../gallery/duration";

const UNIT_MS: Record<string, number> = {
  d: 86_400_000,
  h: 3_600_000,
  min: 60_000,
  s: 1_000,
  ms: 1,
};

export function isDuration(unit: string): boolean {
  return unit === "s" || unit === "ms";
}

/** Returns "7 days"; undefined for what is no whole number of seconds, or no duration. */
export function inWords(value: number, unit: string, locale: string): string | undefined {
  const ms = value * (UNIT_MS[unit] ?? 0);
  return isDuration(unit) && ms % 1_000 === 0 ? exactDuration(ms / 1_000, locale) : undefined;
}

/** Returns "7d", which `parseDuration` reads. */
export function abbreviated(value: number, unit: string): string {
  const ms = value * (UNIT_MS[unit] ?? 1);
  const [name, size] = Object.entries(UNIT_MS).find(([, size]) => ms % size === 0) ?? ["ms", 1];
  return ms === 0 ? "0" : `${ms / size}${name}`;
}

/**
 * Reads "30d" in a setting's unit; null if that is no whole number. "90" and "6m" are refused,
 * since days or months may be meant.
 */
export function parseDuration(text: string, unit: string): number | null {
  if (text.trim() === "0") return 0;

  const [, number, typedUnit = ""] = text.trim().match(/^(\d+)\s*(d|h|min|s|ms)$/) ?? [];
  const value = (Number(number) * (UNIT_MS[typedUnit] ?? 1)) / (UNIT_MS[unit] ?? 1);
  return Number.isSafeInteger(value) ? value : null;
}
