/**
 * The loaded part of a paginated list of jobs: a prefix without gaps, in the server's order.
 * Any section can be read again from a stored cursor, so a refresh does not grow with the list.
 */

import { batch, signal } from "@preact/signals";
import type { ApiError } from "../api";
import type { Job } from "../wire";
import { asApiError, type Page } from "./requests";
import { imageCount } from "./tiles";

/** Bounds the memory. Pages beyond this many images are not loaded, or are dropped. */
export const IMAGES_MAX = 50_000;

export interface Entry {
  job: Job;
  /** When its request began, by `performance.now()`. */
  readAt: number;
  /** The cursor that continues after this job, if a page has ended here. */
  next: string | null;
}

interface Source {
  list: (after: string | null, limit: number, isRefresh: boolean) => Promise<Page>;
  pageJobs: number;
  /** Receives the entries that the server no longer lists. */
  onGone?: (entries: Entry[]) => void;
}

export class Feed {
  readonly entries = signal<Entry[]>([]);
  /** The cursor of the next page. Undefined before the first page, null after the last. */
  readonly next = signal<string | null | undefined>(undefined);
  readonly error = signal<ApiError | null>(null);
  readonly damaged = signal<string[]>([]);
  /** The length of the server's list at the last read that counted it. */
  total = 0;
  private edits = 0;
  private queue = Promise.resolve();

  constructor(private readonly source: Source) {}

  get jobs(): Job[] {
    return this.entries.value.map((entry) => entry.job);
  }

  get isFull(): boolean {
    return this.next.value !== null && imageCount(this.jobs) >= IMAGES_MAX;
  }

  get canLoad(): boolean {
    return this.next.value !== null && !this.error.value && !this.isFull;
  }

  /** Loads pages while `isNeeded` holds. */
  loadWhile(isNeeded: () => boolean): Promise<void> {
    return this.enqueue(async () => {
      while (this.canLoad && isNeeded()) {
        await this.read(this.entries.value.length, this.next.value ?? null);
      }
    });
  }

  /** Reads the jobs that finished between two times again. `limit` sizes the first request. */
  refresh(newestMs: number, oldestMs: number, limit?: number): Promise<void> {
    return this.enqueue(() => {
      const entries = this.entries.value;
      const start = entries.findLastIndex(({ job, next }) => next && job.finished_ms > newestMs);
      return this.read(start + 1, entries[start]?.next ?? null, oldestMs, limit);
    });
  }

  /** Applies a local change, and discards the read in progress, which may predate it. */
  edit(change: (entries: Entry[]) => Entry[]): void {
    this.edits += 1;
    this.entries.value = change(this.entries.peek());
  }

  private enqueue(work: () => Promise<void>): Promise<void> {
    this.queue = this.queue.then(work).catch((error) => {
      this.error.value = asApiError(error);
    });
    return this.queue;
  }

  /**
   * Replaces entries from `start`, until a page reaches `oldestMs` and ends in a known job.
   * Without `oldestMs`, it adds one page.
   */
  private async read(start: number, cursor: string | null, oldestMs?: number, limit?: number) {
    const [edits, readAt] = [this.edits, performance.now()];
    const known = this.entries.value.slice(start);
    const positions = new Map(known.map(({ job }, position) => [job.id, position]));
    const endMs = known.at(-1)?.job.finished_ms ?? Infinity;
    const fresh: Entry[] = [];
    let [after, size, images] = [cursor, limit ?? this.source.pageJobs, 0];
    for (;;) {
      const page = await this.source.list(after, size, oldestMs !== undefined);
      if (edits !== this.edits) return;
      this.noteStatus(page);
      const last = page.jobs.at(-1);
      for (const job of page.jobs) {
        const next = job === last ? page.next : known[positions.get(job.id) ?? -1]?.next;
        fresh.push({ job, readAt, next: next ?? null });
      }
      [after, size, images] = [page.next, this.source.pageJobs, images + imageCount(page.jobs)];
      const joint = last && positions.get(last.id);
      const lastMs = last?.finished_ms ?? Infinity;
      if (after === null || images >= IMAGES_MAX || (joint === undefined && lastMs < endMs)) {
        return this.splice(start, known.length, fresh, after);
      }
      if (joint !== undefined && lastMs <= (oldestMs ?? Infinity)) {
        return this.splice(start, joint + 1, fresh, this.next.value);
      }
    }
  }

  private noteStatus({ jobs, total = this.total, damaged = [] }: Page): void {
    this.total = total;
    const unrepaired = this.damaged.value.filter((id) => !jobs.some((job) => job.id === id));
    this.damaged.value = [...new Set([...unrepaired, ...damaged])];
  }

  private splice(start: number, count: number, fresh: Entry[], next: string | null | undefined) {
    const old = this.entries.value;
    const listed = new Set(fresh.map(({ job }) => job.id));
    const gone = old.slice(start, start + count).filter(({ job }) => !listed.has(job.id));
    const all = [...old.slice(0, start), ...fresh, ...old.slice(start + count)];
    let images = 0;
    const cut = all.findIndex((entry) => {
      images += imageCount([entry.job]);
      return images >= IMAGES_MAX && entry.next;
    });
    batch(() => {
      if (gone.length > 0) this.source.onGone?.(gone);
      this.entries.value = cut < 0 ? all : all.slice(0, cut + 1);
      this.next.value = all[cut]?.next ?? next;
      this.error.value = null;
    });
  }
}
