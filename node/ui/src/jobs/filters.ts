/** The job table's filters, which have the same names in its URL and in the API. */

import type { Member } from "../wire";

const NAMES = ["search", "phase", "tenant", "node", "pool", "served_model"] as const;
export const PAGE_JOBS = 50;

export type Filters = Partial<Record<(typeof NAMES)[number], string>>;

export function filtersOf(query: URLSearchParams): Filters {
  return Object.fromEntries(NAMES.map((name) => [name, query.get(name) ?? ""]));
}

/** Returns the filter for the queue that a member works for. */
export function queueOf({ serves, protocol }: Member): Filters {
  return { [protocol ? "pool" : "served_model"]: serves ?? "" };
}

/** `cursors` has one entry for each page before the wanted one, so that the table can go back. */
export function jobsHref(filters: Filters, cursors: string[] = []): string {
  const query = queryOf(filters, cursors).toString();
  return query ? `#/jobs?${query}` : "#/jobs";
}

export function listPath(filters: Filters, cursors: string[]): string {
  const query = queryOf(filters, cursors.slice(-1));
  query.set("limit", String(PAGE_JOBS));
  query.set("stale", "1");
  return `/api/v1/jobs?${query}`;
}

/** Returns the job id that the text consists of, or null. Job ids are ULIDs. */
export function jobIdOf(text: string): string | null {
  const id = text.trim().toUpperCase();
  return /^[0-7][0-9A-HJKMNP-TV-Z]{25}$/.test(id) ? id : null;
}

function queryOf(filters: Filters, cursors: string[]): URLSearchParams {
  const query = new URLSearchParams();
  for (const name of NAMES) {
    const value = filters[name]?.trim();
    if (value) query.set(name, value);
  }
  for (const cursor of cursors) query.append("after", cursor);
  return query;
}
