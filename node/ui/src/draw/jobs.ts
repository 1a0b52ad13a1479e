/**
 * The page's own jobs: what is in work, and what ended since the page was opened.
 *
 * Ids of open jobs are remembered by the browser, so that a reload and other tabs show them too.
 */

import { batch, computed, effect, signal } from "@preact/signals";
import { ApiError, cancelJob, getJob, listJobs } from "../api";
import { FOLLOWED_MAX, JobEvents } from "../events";
import { stored } from "../stored";
import type { Job } from "../wire";
import { isOver, merge, track, type Told, type Tracked } from "./tracked";
import { addToGallery } from "./gallery-state";

/** Ids that are remembered; the oldest beyond are forgotten by the page, not by the cluster. */
const REMEMBERED_MAX = 2_000;

/** The ids of the jobs that were deleted from this tab. */
export const deletedJobs = signal<ReadonlySet<string>>(new Set());
export const tracked = signal<ReadonlyMap<string, Tracked>>(new Map());
export const lineStands = signal(true);
/** Jobs that a person has asked to cancel. */
export const cancelling = signal<ReadonlySet<string>>(new Set());
export const cancelProblem = signal<ApiError | null>(null);

/** The jobs of unfinished batches. Older versions stored only ids. */
const remembered = stored<Pick<Tracked, "id" | "batch">[]>("open", "shared", (raw) =>
  (Array.isArray(raw) ? raw : [])
    .map((entry) => (typeof entry === "string" ? { id: entry, batch: entry } : entry))
    .filter((entry) => typeof entry?.id === "string" && typeof entry.batch === "string"),
);

/** Newest first. */
export const rows = computed(() => [...tracked.value.values()].sort((a, b) => (a.id < b.id ? 1 : -1)));

/** Returns a batch's jobs in the order of their submission. */
export function jobsOfBatch(key: string): Tracked[] {
  return [...tracked.value.values()].filter((one) => one.batch === key);
}

function put(one: Tracked): void {
  tracked.value = new Map(tracked.value).set(one.id, one);
  if (!isOver(one)) return;
  if (jobsOfBatch(one.batch).every(isOver)) {
    remembered.value = remembered.value.filter((entry) => entry.batch !== one.batch);
  }
  if (one.job?.phase === "succeeded") addToGallery(one.job);
}

function told(id: string, happened: Told, index: number): void {
  const known = tracked.value.get(id);
  if (!known) return;
  const next = merge(known, happened, index);
  if (next !== known) put(next);
}

/** Asks for each job, also whether the cluster has forgotten it. */
async function ask(ids: string[]): Promise<void> {
  for (const id of ids) {
    const known = tracked.value.get(id);
    if (!known || isOver(known)) continue;
    try {
      told(id, { job: await getJob(id), progress: null }, known.index);
    } catch (error) {
      if (!(error instanceof ApiError) || error.status !== 404) return;
      put({ ...known, gone: true });
    }
  }
}

/** Starts to follow what is remembered. Called once. */
export function startJobs(): void {
  const events = new JobEvents({ told, ask, connected: (is) => (lineStands.value = is) });
  effect(() => {
    // Also what another tab has just submitted.
    const missing = remembered.value.filter(({ id }) => !tracked.peek().has(id));
    if (missing.length === 0) return;
    const next = new Map(tracked.peek());
    for (const entry of missing) next.set(entry.id, track(entry.id, null, entry.batch));
    tracked.value = next;
  });
  effect(() => {
    // If one stream cannot hold them all, it gets those that run first.
    const open = rows.value.filter((one) => !isOver(one)).reverse();
    open.sort((a, b) => (b.job?.priority ?? 0) - (a.job?.priority ?? 0));
    events.follow(open.slice(0, FOLLOWED_MAX).map((one) => one.id));
  });
}

/** Jobs in work that this page does not follow, as far as the last look shows. */
const OTHERS_MAX = 20;
const seenInWork = signal<{ jobs: Job[]; total: number }>({ jobs: [], total: 0 });
export const others = computed(() => {
  const { jobs, total } = seenInWork.value;
  const unknown = jobs.filter((job) => !tracked.value.has(job.id));
  return { jobs: unknown, total: total - (jobs.length - unknown.length) };
});

export async function lookForOthers(): Promise<void> {
  try {
    const { jobs, total } = await listJobs(["queued", "running"], OTHERS_MAX);
    seenInWork.value = { jobs, total };
  } catch {
    // They are beside the point of this page; what is wrong is told elsewhere.
    seenInWork.value = { jobs: [], total: 0 };
  }
}

/** Follows a job, alone or as part of a batch. */
export function adopt(job: Job, key = job.id): void {
  batch(() => {
    put(track(job.id, job, key));
    const jobs = jobsOfBatch(key);
    if (jobs.every(isOver)) return;
    const rest = remembered.value.filter((entry) => entry.batch !== key);
    remembered.value = [...rest, ...jobs.map(({ id }) => ({ id, batch: key }))].slice(-REMEMBERED_MAX);
  });
}

export async function cancel(id: string): Promise<void> {
  cancelling.value = new Set(cancelling.value).add(id);
  cancelProblem.value = null;
  try {
    const job = await cancelJob(id);
    told(id, { job, progress: null }, tracked.value.get(id)?.index ?? 0);
  } catch (error) {
    // In a batch, it is common that one job finishes before its cancellation arrives.
    if (error instanceof ApiError && error.status === 409) await ask([id]);
    else cancelProblem.value = error instanceof ApiError ? error : null;
  }
  const left = new Set(cancelling.value);
  left.delete(id);
  cancelling.value = left;
}

/** Removes jobs from their cards. */
export function dismiss(ids: readonly string[]): void {
  const removed = new Set(ids);
  batch(() => {
    remembered.value = remembered.value.filter(({ id }) => !removed.has(id));
    tracked.value = new Map([...tracked.value].filter(([id]) => !removed.has(id)));
  });
}

/** Removes deleted jobs from the cards and the viewer. */
export function forgetJobs(ids: readonly string[]): void {
  deletedJobs.value = new Set([...deletedJobs.value, ...ids]);
  dismiss(ids);
}
