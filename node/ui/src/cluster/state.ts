/** What the cluster page knows, asked for again while somebody looks at it. */

import { computed, effect, signal, untracked, type Signal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import {
  ApiError, call, getCluster, getConfig, getFindings, getHistory, getModels, getQueue, getRegions, getTrail,
  listJobs,
} from "../api";
import { whileVisible } from "../parts/visible";
import type { Schemas } from "../wire";
import { isEphemeral } from "./fleet";
import { earlier, pointOf, withPoint, type Look, type Point } from "./rates";

const TICK_MS = 2_000;
const TRAIL_RECORDS = 100;
const ENDED_JOBS = 50;
const RUNNING_JOBS = 200;
const BACKUPS_TIMEOUT_MS = 60_000;

export interface Seen<T> {
  /** The newest answer. */
  data: T | null;
  /** When it came. */
  atMs: number;
  /** Why the last question was not answered. */
  problem: ApiError | null;
}

/** One question that is repeated. */
export class Source<T> {
  readonly seen: Signal<Seen<T>> = signal({ data: null, atMs: 0, problem: null });
  private asking = false;
  private askedMs = 0;
  /** Something was done since the question under way was asked: its answer may be of before. */
  private isOld = false;

  constructor(
    private readonly get: () => Promise<T>,
    private readonly everyMs: number | ((seen: Seen<T>) => number),
  ) {}

  /** Takes what an act answered. */
  set(data: T): void {
    this.isOld = this.asking;
    this.show(data);
  }

  /** Asks after an act, whatever is asked already. */
  renew(): void {
    this.isOld = this.asking;
    void this.refresh();
  }

  /** Asks at the next tick at which no request is under way. */
  expire(): void {
    this.askedMs = 0;
  }

  private show(data: T): void {
    this.seen.value = { data, atMs: Date.now(), problem: null };
  }

  async refresh(): Promise<void> {
    // What this version of the peer does not know, it will not know in two seconds either.
    if (this.asking || this.seen.peek().problem?.refusal === "missing") return;
    this.asking = true;
    this.askedMs = Date.now();
    try {
      const data = await this.get();
      if (!this.isOld) this.show(data);
    } catch (error) {
      const problem = error instanceof ApiError ? error : new ApiError("unreachable", String(error));
      this.seen.value = { ...this.seen.peek(), problem };
    } finally {
      this.asking = false;
    }
    if (!this.isOld) return;
    this.isOld = false;
    await this.refresh();
  }

  tick(): void {
    const everyMs = typeof this.everyMs === "number" ? this.everyMs : this.everyMs(this.seen.peek());
    // A tick is never quite on time; without slack every other one would be missed.
    if (this.askedMs === 0 || Date.now() - this.askedMs >= everyMs - TICK_MS / 2) void this.refresh();
  }
}

export const cluster = new Source(getCluster, TICK_MS);
export const models = new Source(getModels, TICK_MS);
export const regions = new Source(getRegions, TICK_MS);
export const scaling = new Source(() => call<Schemas["Scaling"]>("/api/v1/scaling"), TICK_MS);
export const queue = new Source(getQueue, TICK_MS);
/** Nobody draws more jobs at a time than there are slots; a look at these many tells what each member does. */
export const running = new Source(() => listJobs(["running"], RUNNING_JOBS), TICK_MS);
export const ended = new Source(() => listJobs(["succeeded"], ENDED_JOBS), TICK_MS);
export const trail = new Source(() => getTrail(TRAIL_RECORDS), 4_000);
export const events = new Source(() => call<Schemas["Cluster"]>("/api/v1/cluster?events=1"), 4_000);
export const config = new Source(getConfig, 4_000);
export const history = new Source(getHistory, 4_000);
/** Each look makes every peer sync its disk and hash what changed, so it is not asked for all the time. */
export const findings = new Source(getFindings, 20_000);
/** Each request asks every member, so it is rarer than those for the models. */
export const inventory = new Source(() => call<Schemas["Inventory"]>("/api/v1/inventory?registered=1"), 10_000);
/** Each request lists the bucket. */
export const backups = new Source(() => call<Schemas["Backups"]>("/api/v1/backups", {}, BACKUPS_TIMEOUT_MS), 30_000);
export const keys = new Source(() => call<Schemas["Keys"]>("/api/v1/keys?stale=1"), 4_000);

/** What cheaper requests show of the cluster. When it changes, the findings are outdated. */
const situation = computed(() => {
  const members = cluster.seen.value.data?.members.filter((member) => !isEphemeral(member));
  const states = members?.map(({ leader, alive, role, draining }) => [leader, alive, role, draining]);
  const hasUnfit = cluster.seen.value.data?.members.some(({ worker }) => worker?.engine === "unfit");
  return JSON.stringify([states, hasUnfit, queue.seen.value.data?.paused, regions.seen.value.data?.active]);
});
situation.subscribe(() => findings.expire());

/** Now, for ages; moves with each tick. */
export const nowMs = signal(Date.now());

type Polled = Pick<Source<unknown>, "tick" | "renew">;
/** The sources of the open page. */
let polled: Polled[] = [];

/** Polls a page's sources while it is visible. `false` stands for one that the role may not read. */
export function useSources(sources: (Polled | false)[]): void {
  useEffect(() => {
    const own = sources.filter((source) => source !== false);
    polled = own;
    return whileVisible(() => {
      nowMs.value = Date.now();
      for (const source of own) source.tick();
    }, TICK_MS);
  }, sources);
}

/** After an act its effect is to be seen at once. */
export function refreshAll(): void {
  for (const source of polled) if (source !== findings) source.renew();
}

export const points = signal<Point[]>([]);
let look: Look | null = null;
/** Between looks further apart than this nobody looked: the tab was hidden. */
const GAP_MS = 5 * TICK_MS;

effect(() => {
  const jobs = ended.seen.value;
  const counts = untracked(() => queue.seen.value);
  if (!jobs.data || !counts.data || jobs.problem) return;
  const now: Look = { atMs: jobs.atMs, queue: counts.data, ended: jobs.data.jobs };
  const before = look;
  look = now;
  if (!before) {
    points.value = earlier(now.ended, now.atMs);
    return;
  }
  const nothing: Point = { atMs: now.atMs, picturesPerSecond: null, medianMs: null, highMs: null };
  const point = now.atMs - before.atMs > GAP_MS ? nothing : pointOf(before, now);
  points.value = withPoint(untracked(() => points.value), point);
});
