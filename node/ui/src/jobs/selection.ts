/** The selected jobs of the job table, and their cancellation. It lasts until the filters change. */

import { signal } from "@preact/signals";
import { type ApiError, call, cancelJob } from "../api";
import { asApiError } from "../gallery/requests";
import { CONCURRENT_REQUESTS } from "../gallery/task";
import type { Job, JobList } from "../wire";
import { type Filters, unfinishedPath } from "./filters";

/** What the confirmation needs of a job. A selection may hold a whole queue. */
export type Selected = Pick<Job, "id" | "phase" | "tenant">;

export interface Report {
  cancelled: number;
  /** Jobs that finished before the request arrived. */
  finished: number;
  /** Jobs that were not tried, or whose request failed. */
  left: number;
  /** The failure that ended the run. */
  error: ApiError | null;
}

export class Selection {
  readonly jobs = signal<ReadonlyMap<string, Selected>>(new Map());
  /** The state of the last `selectMatching`. */
  readonly listing = signal<"idle" | "loading" | "empty" | ApiError>("idle");
  readonly progress = signal<{ done: number; total: number } | null>(null);
  readonly report = signal<Report | null>(null);
  private listings = 0;
  private isStopped = false;

  /** Adds the unfinished ones of these jobs. */
  add(jobs: Selected[]): void {
    const added = jobs
      .filter(isUnfinished)
      .map(({ id, phase, tenant }) => [id, { id, phase, tenant }] as const);
    this.jobs.value = new Map([...this.jobs.peek(), ...added]);
  }

  remove(jobs: Selected[]): void {
    const left = new Map(this.jobs.peek());
    for (const { id } of jobs) left.delete(id);
    this.jobs.value = left;
  }

  /** Also ends a `selectMatching` in progress. */
  clear(): void {
    this.listings += 1;
    this.listing.value = "idle";
    this.jobs.value = new Map();
  }

  /** Follows a newer reading of some jobs: those that have finished leave the selection. */
  update(jobs: Job[]): void {
    const changed = jobs.filter(({ id, phase }) => {
      const known = this.jobs.peek().get(id);
      return known && known.phase !== phase;
    });
    if (changed.length === 0) return;
    this.remove(changed);
    this.add(changed);
  }

  /** Selects the unfinished jobs that match now, on every page. Later jobs are not selected. */
  async selectMatching(filters: Filters): Promise<void> {
    this.clear();
    const listing = this.listings;
    const found: Selected[] = [];
    this.listing.value = "loading";
    try {
      for (let path = unfinishedPath(filters, null); path && listing === this.listings;) {
        const page: JobList = await call(path);
        found.push(...page.jobs.map(({ id, phase, tenant }) => ({ id, phase, tenant })));
        path = page.next && unfinishedPath(filters, page.next);
      }
      if (listing !== this.listings) return;
      this.add(found);
      this.listing.value = found.length > 0 ? "idle" : "empty";
    } catch (error) {
      if (listing === this.listings) this.listing.value = asApiError(error);
    }
  }

  /** Cancels these jobs, until `stop` or a failure. The others stay selected. */
  async cancel(jobs: Selected[]): Promise<void> {
    const report: Report = { cancelled: 0, finished: 0, left: jobs.length, error: null };
    const settled: Selected[] = [];
    // Running jobs go last, or each slot that they free would start a job that is to be cancelled.
    const isRunning = (job: Selected) => Number(job.phase === "running");
    const queue = jobs.toSorted((a, b) => isRunning(a) - isRunning(b)).values();
    const work = async () => {
      for (const job of queue) {
        if (this.isStopped || report.error) return;
        const outcome = await cancelOne(job.id);
        if (typeof outcome === "string") {
          report[outcome] += 1;
          settled.push(job);
        } else report.error = outcome;
        this.progress.value = { done: settled.length, total: jobs.length };
      }
    };
    this.isStopped = false;
    this.report.value = null;
    this.progress.value = { done: 0, total: jobs.length };
    await Promise.all(Array.from({ length: CONCURRENT_REQUESTS }, work));
    this.remove(settled);
    this.progress.value = null;
    this.report.value = { ...report, left: jobs.length - settled.length };
  }

  stop(): void {
    this.isStopped = true;
  }
}

export function isUnfinished({ phase }: Selected): boolean {
  return phase === "queued" || phase === "running";
}

async function cancelOne(id: string): Promise<"cancelled" | "finished" | ApiError> {
  try {
    await cancelJob(id);
    return "cancelled";
  } catch (failure) {
    const error = asApiError(failure);
    return error.status === 409 || error.status === 404 ? "finished" : error;
  }
}

/** A cancellation continues while another page is shown. */
export const selection = new Selection();
