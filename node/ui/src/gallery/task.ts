/** The progress and report of a bulk action. It continues while another page is shown. */

import { signal } from "@preact/signals";
import type { Tile } from "../draw/gallery-state";
import { t, whyOf } from "../texts";
import { asApiError } from "./requests";

/** Leaves two of the browser's six connections for thumbnails and polls. */
export const CONCURRENT_REQUESTS = 4;

export interface Failure {
  tile: Tile;
  reason: string;
}

export interface Report {
  summary: string;
  failures: Failure[];
}

export class Task {
  /** Images that have succeeded or failed. */
  readonly done = signal(0);
  readonly failures: Failure[] = [];
  isCancelled = false;
  private readonly waiters = new Set<() => void>();

  constructor(
    readonly label: string,
    readonly total: number,
  ) {}

  cancel(): void {
    this.isCancelled = true;
    for (const wake of this.waiters) wake();
  }

  /** Resolves to null as soon as the task is cancelled. */
  unlessCancelled<T>(work: Promise<T>): Promise<T | null> {
    return new Promise((resolve, reject) => {
      const wake = () => resolve(null);
      this.waiters.add(wake);
      work.then(resolve, reject).finally(() => this.waiters.delete(wake));
    });
  }
}

export const running = signal<Task | null>(null);
export const report = signal<Report | null>(null);

/** Runs `work`, which returns its summary. The browser warns before the tab closes meanwhile. */
export async function runTask(task: Task, work: () => Promise<string>): Promise<void> {
  const warn = (event: Event) => event.preventDefault();
  addEventListener("beforeunload", warn);
  report.value = null;
  running.value = task;
  const outcome = await work().catch((error) => t.value.galleryStopped(String(error)));
  removeEventListener("beforeunload", warn);
  const summary = task.isCancelled ? `${t.value.galleryCancelled} ${outcome}` : outcome;
  report.value = { summary, failures: [...task.failures] };
  running.value = null;
}

export function failuresOf(tiles: Tile[], error: unknown): Failure[] {
  const reason = whyOf(asApiError(error));
  return tiles.map((tile) => ({ tile, reason }));
}

export function* chunks<T>(items: T[], size: number): Generator<T[]> {
  for (let start = 0; start < items.length; start += size) yield items.slice(start, start + size);
}
