/**
 * The images of one view and search, merged from the cluster's succeeded jobs and the kept jobs.
 * The two lists load independently, so a slow or failing bucket does not delay the other.
 */

import { computed, type ReadonlySignal, signal } from "@preact/signals";
import { captionOf } from "../pools/files";
import type { Job } from "../wire";
import { type Entry, Feed } from "./feed";
import { listKept, listSucceeded } from "./requests";
import { isKept, newestFirst, tilesOf } from "./tiles";
import { hasWords, wordsOf } from "./words";

export type View = "all" | "kept";

/** The first request of a poll. After a burst, full pages follow. */
const POLL_JOBS = 20;
/** Images to have loaded beyond the visible ones. */
const LOOKAHEAD_IMAGES = 60;
/** Visible jobs are read again at this age, since another client may have kept them. */
const STALE_MS = 30_000;
/** Pages of kept jobs that a search reads for one action. Each job may take a request to the bucket. */
const SEARCH_PAGES = 3;

export class Library {
  readonly live = new Feed({
    list: (after, limit, isRefresh) => listSucceeded(this.search, after, limit, isRefresh),
    pageJobs: 200,
    onGone: (entries) => this.noteGone(entries),
  });
  /** Pages of kept jobs that a search may still read. */
  private readonly searchPages = signal(SEARCH_PAGES);
  /** Kept jobs that left `live`. They stay listed even if `kept` has not seen them. */
  private readonly purged = signal<Entry[]>([]);
  private readonly entries = computed(() => this.merge());
  readonly tiles = computed(() => this.entries.value.flatMap(({ job }) => tilesOf(job)));
  readonly hasMore = computed(() => this.sources.some((feed) => feed.canLoad));
  /** Whether a search waits for `searchOlder`. */
  readonly isPaused = computed(() => this.searchPages.value === 0 && this.kept.canLoad);
  private range = { start: 0, end: 0 };
  private furthestStart = 0;
  private readonly polling = new Set<Feed>();
  private deletionSeenAt = -Infinity;
  private keptDueAt = performance.now() + STALE_MS;
  private recountDueAt = 0;
  private liveTotal = 0;

  constructor(
    readonly view: View,
    readonly search: string,
    private readonly hasStorage: ReadonlySignal<boolean>,
    /** It is filtered here, so one search can take over what another has loaded. */
    readonly kept = new Feed({ list: listKept, pageJobs: 50 }),
  ) {}

  /** Sets the range of visible tiles, and loads what it needs. */
  async show(start: number, end: number): Promise<void> {
    if (start > this.furthestStart) {
      this.furthestStart = start;
      this.searchPages.value = SEARCH_PAGES;
    }
    this.range = { start, end };
    await Promise.all(this.sources.map((feed) => this.fill(feed)));
  }

  /** Continues a search in older kept jobs. */
  searchOlder(): Promise<void> {
    this.searchPages.value = SEARCH_PAGES;
    return this.kept.loadWhile(() => this.takePage(this.kept));
  }

  /** Stops loading pages for the visible range. */
  hide(): void {
    this.range = { start: 0, end: 0 };
  }

  async loadAll(isWanted: () => boolean): Promise<void> {
    while (this.hasMore.value && isWanted()) {
      await Promise.all(this.sources.map((feed) => feed.loadWhile(isWanted)));
    }
  }

  /** Adds new jobs, updates the visible ones, and retries after an error. */
  async poll(): Promise<void> {
    const pollFeed = async (feed: Feed) => {
      if (this.polling.has(feed) || (feed.next.value === undefined && feed.canLoad)) return;
      this.polling.add(feed);
      await (feed === this.live ? this.pollLive() : this.pollKept());
      await this.fill(feed);
      this.polling.delete(feed);
    };
    await Promise.all(this.sources.map(pollFeed));
  }

  /** Records a change of the jobs' kept state. */
  update(jobs: Job[]): void {
    const byId = new Map(jobs.map((job) => [job.id, job]));
    const updated = (entry: Entry) => {
      const job = byId.get(entry.job.id) ?? entry.job;
      return job.archive === entry.job.archive
        ? entry
        : { ...entry, job, readAt: performance.now() };
    };
    for (const feed of [this.live, this.kept]) {
      const isAffected = feed.entries.peek().some((entry) => updated(entry) !== entry);
      if (isAffected) feed.edit((entries) => entries.map(updated));
    }
    if (jobs.some(isKept)) this.keptDueAt = 0;
  }

  remove(ids: ReadonlySet<string>): void {
    for (const feed of [this.live, this.kept]) {
      feed.edit((entries) => entries.filter(({ job }) => !ids.has(job.id)));
    }
    this.keptDueAt = 0;
  }

  /** While the bucket fails, the Starred view falls back on the kept jobs that the cluster still has. */
  private get sources(): Feed[] {
    // Starred jobs are never purged from a cluster without storage, so `live` has them all.
    if (!this.hasStorage.value) return [this.view === "all" ? this.live : this.kept];
    return this.view === "all" || this.kept.error.value ? [this.live, this.kept] : [this.kept];
  }

  private merge(): Entry[] {
    const live = this.sources.includes(this.live) ? this.live.entries.value : [];
    // Older kept jobs wait for the pages between, so that the list has no gap.
    const isPartial = this.view === "all" && this.live.next.value && !this.live.error.value;
    const oldestMs = isPartial ? (live.at(-1)?.job.finished_ms ?? 0) : 0;
    const words = wordsOf(this.search);
    // During a rolling upgrade, a node may ignore the search.
    const found = live.filter(({ job }) => hasWords(captionOf(job), words));
    const latest = new Map(found.map((entry) => [entry.job.id, entry]));
    for (const entry of [...this.purged.value, ...this.kept.entries.value]) {
      const { id, finished_ms } = entry.job;
      const isListed = finished_ms >= oldestMs && hasWords(captionOf(entry.job), words);
      if (isListed && entry.readAt >= (latest.get(id)?.readAt ?? 0)) latest.set(id, entry);
    }
    const shown = [...latest.values()].filter(({ job }) => this.view === "all" || isKept(job));
    return shown.sort((a, b) => newestFirst(a.job, b.job));
  }

  private fill(feed: Feed): Promise<void> {
    return feed.loadWhile(() => this.needsMore(feed) && this.takePage(feed));
  }

  /** Counts a page against the limit of a search in the bucket, and returns whether it is allowed. */
  private takePage(feed: Feed): boolean {
    if (feed !== this.kept || !this.search || !this.hasStorage.value) return true;
    if (this.searchPages.value === 0) return false;
    this.searchPages.value -= 1;
    return true;
  }

  private needsMore(feed: Feed): boolean {
    if (this.range.end === 0) return false;
    const needed = this.tiles.value[this.range.end + LOOKAHEAD_IMAGES]?.job;
    const last = feed.entries.value.at(-1)?.job;
    return !needed || !last || last.finished_ms > needed.finished_ms;
  }

  /** The visible jobs of a feed, and the span of time on screen. */
  private visible(feed: Feed) {
    const { start, end } = this.range;
    const newestMs = (start > 0 && this.tiles.value[start]?.job.finished_ms) || Infinity;
    const oldestMs = this.tiles.value.slice(start, end).at(-1)?.job.finished_ms ?? Infinity;
    const entries = feed.entries.value.filter(
      ({ job }) => job.finished_ms <= newestMs && job.finished_ms >= oldestMs,
    );
    return { entries, newestMs, oldestMs };
  }

  private async pollLive(): Promise<void> {
    const { live } = this;
    const now = performance.now();
    const expected = (this.liveTotal || live.total) - live.entries.value.length;
    await live.refresh(Infinity, Infinity, POLL_JOBS);
    if (live.error.value) return;
    // The first page does not explain the new total, so a job further down was deleted.
    if (live.total - live.entries.value.length !== expected) this.deletionSeenAt = now;
    this.liveTotal = live.total;
    const staleAt = Math.max(this.deletionSeenAt, now - STALE_MS);
    const { entries, newestMs, oldestMs } = this.visible(live);
    if (entries.some(({ job, readAt }) => readAt < (this.isArchiving(job) ? now : staleAt))) {
      await live.refresh(newestMs, oldestMs);
    }
    await this.recount();
  }

  /** Removes deleted jobs that are off screen. Expired ones are last, so it looks there first. */
  private async recount(): Promise<void> {
    const { live } = this;
    const excess = () => live.entries.value.length - live.total;
    if (excess() > 0) await live.refresh(live.jobs.at(-excess())?.finished_ms ?? Infinity, 0);
    if (excess() <= 0 || performance.now() < this.recountDueAt) return;
    this.recountDueAt = performance.now() + STALE_MS;
    await live.refresh(Infinity, 0);
  }

  private async pollKept(): Promise<void> {
    const { entries, newestMs, oldestMs } = this.visible(this.kept);
    const isUnsettled = this.kept.error.value || entries.some(({ job }) => this.isArchiving(job));
    if (!isUnsettled && performance.now() < this.keptDueAt) return;
    this.keptDueAt = performance.now() + STALE_MS;
    // The matches of a search may span the whole bucket, so it rereads one page only.
    await this.kept.refresh(newestMs, this.search ? newestMs : oldestMs);
  }

  private isArchiving(job: Job): boolean {
    return job.archive === "pending" && this.hasStorage.value;
  }

  private noteGone(entries: Entry[]): void {
    if (!this.hasStorage.value) return;
    this.purged.value = [...this.purged.value, ...entries.filter(({ job }) => isKept(job))];
    // Another client may have kept the others just before their purge.
    this.keptDueAt = 0;
  }
}
