/** The gallery's API requests. */

import { ApiError, call, send } from "../api";
import type { Job, Schemas } from "../wire";
import { wordsOf } from "./words";

/** The API's limit. The library looks for any further words itself. */
const WORDS_MAX = 32;
/** Longer than the node's own timeout for the bucket, so that its error arrives. */
const KEPT_TIMEOUT_MS = 40_000;

export interface Page {
  jobs: Job[];
  next: string | null;
  /** Only in the list of succeeded jobs, if it was counted. */
  total?: number;
  /** Ids of unreadable entries; only in the list of kept jobs. */
  damaged?: string[];
}

/** Counting the matches of a new search reads every job, so `counts` should be set only if needed. */
export async function listSucceeded(
  search: string,
  after: string | null,
  limit: number,
  counts: boolean,
): Promise<Page> {
  const query = new URLSearchParams({ phase: "succeeded", limit: String(limit), stale: "1" });
  if (search) query.set("words", wordsOf(search).slice(0, WORDS_MAX).join(" "));
  if (after) query.set("after", after);
  if (counts || !search) return call(`/api/v1/jobs?${query}`);

  const { jobs, next } = await call<Page>(`/api/v1/jobs?${query}&count=false`);
  return { jobs, next };
}

export function listKept(after: string | null, limit: number): Promise<Page> {
  const query = new URLSearchParams({ limit: String(limit), stale: "1" });
  if (after) query.set("after", after);
  return call(`/api/v1/kept?${query}`, {}, KEPT_TIMEOUT_MS);
}

export function deleteJobs(ids: string[]): Promise<Schemas["DeletedJobs"]> {
  return send("POST", "/api/v1/jobs/delete", { ids });
}

export function asApiError(error: unknown): ApiError {
  return error instanceof ApiError ? error : new ApiError("unreachable", String(error));
}
