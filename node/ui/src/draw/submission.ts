/**
 * Submits the form as one job per image, so that images can be kept and deleted singly, and workers
 * share a batch. Image `i` has the seed `seed + i`, as it would in a job of several images.
 */

import { batch, effect, signal } from "@preact/signals";
import { ApiError, newKey, submit } from "../api";
import { stored } from "../stored";
import type { Order } from "../wire";
import { seedByChance } from "./form-state";
import { adopt, cancel, jobsOfBatch } from "./jobs";
import type { Source } from "./source";
import { isOver } from "./tracked";
import { forgetUploads, uploaded, uploadedControl } from "./uploads";

/** An older submission is not resumed after a reload, because the user no longer expects it. */
const RESUME_MS_MAX = 600_000;

/** The part of a submission that survives a reload. */
interface Resumable {
  /** Names the batch, and is the prefix of its jobs' idempotency keys. */
  key: string;
  order: Order;
  /** The first image's seed. Undefined if the node chooses it. */
  seed: string | undefined;
  startedMs: number;
  /** How many jobs the cluster has accepted. */
  accepted: number;
}

export interface Submission extends Resumable {
  source: Source | null;
  control: Source | null;
  uploading: boolean;
  problem: ApiError | null;
}

/** The batches that have jobs left to submit, oldest first. */
export const submissions = signal<Submission[]>([]);

const resumable = stored<Resumable[]>("unsent", "tab", (raw) =>
  Array.isArray(raw) ? raw.filter((it) => Date.now() - it?.startedMs < RESUME_MS_MAX) : [],
);

export function generate(
  order: Order,
  source: Source | null,
  control: Source | null,
): Promise<void> {
  const seed = order.seed ?? ((order.count ?? 1) > 1 ? seedByChance() : undefined);
  return start({ key: newKey(), order, seed, startedMs: Date.now(), accepted: 0 }, source, control);
}

/** Resumes what a reload interrupted, and stores submissions until the result is called. */
export function resumeSubmissions(): () => void {
  for (const it of resumable.peek()) if (!find(it.key)) void start(it, null, null);
  return effect(() => {
    resumable.value = submissions.value
      .filter((it) => !it.uploading && (!it.problem || it.problem.refusal === "unreachable"))
      .map(({ key, order, seed, startedMs, accepted }) => ({
        key,
        order,
        seed,
        startedMs,
        accepted,
      }));
  });
}

function start(from: Resumable, source: Source | null, control: Source | null): Promise<void> {
  const submission = { ...from, source, control, uploading: false, problem: null };
  submissions.value = [...submissions.value, submission];
  return submitRemaining(submission);
}

/** Submits the jobs that were not accepted yet, and stops at the first error. Safe to retry. */
export async function submitRemaining(submission: Submission): Promise<void> {
  const { key, source, control } = submission;
  const images = [source, control].filter((image) => image !== null);
  update(key, { uploading: images.length > 0, problem: null });
  try {
    const order = {
      ...submission.order,
      ...(source && (await uploaded(source))),
      ...(control && (await uploadedControl(control))),
    };
    update(key, { order, uploading: false });
    for (let next = find(key); next; next = find(key)) await submitNext(next);
  } catch (error) {
    const problem = error instanceof ApiError ? error : new ApiError("unreachable", String(error));
    if (problem.refusal === "refused" && problem.retryAfterS === null)
      images.forEach(forgetUploads);
    update(key, { problem });
  }
}

async function submitNext({ key, order, seed, accepted }: Submission): Promise<void> {
  const job = await submit({ ...order, ...seedAt(seed, accepted), count: 1 }, `${key}-${accepted}`);
  const wasCancelled = !find(key);
  batch(() => {
    // A node that has not applied the job yet returns only its id.
    adopt({ ...job, prompt: job.prompt || order.prompt }, key);
    if (accepted + 1 < (order.count ?? 1)) update(key, { accepted: accepted + 1 });
    else discard(key);
  });
  if (wasCancelled) await cancel(job.id);
}

/** Returns the request for the images that were not accepted. */
export function remainderOf({ order, accepted }: Submission): Order {
  return { ...order, ...seedAt(order.seed, accepted), count: (order.count ?? 1) - accepted };
}

/** Stops submitting a batch, and cancels its unfinished jobs. */
export async function cancelBatch(key: string): Promise<void> {
  discard(key);
  // Last first, so that a freed worker does not start the next one.
  const unfinished = jobsOfBatch(key)
    .filter((one) => !isOver(one))
    .reverse();
  await Promise.all(unfinished.map(({ id }) => cancel(id)));
}

/** Drops the jobs of a batch that were not accepted yet. */
export function discard(key: string): void {
  submissions.value = submissions.value.filter((it) => it.key !== key);
}

function seedAt(first: string | undefined, index: number): Pick<Order, "seed"> {
  return first === undefined ? {} : { seed: String(BigInt(first) + BigInt(index)) };
}

function find(key: string): Submission | undefined {
  return submissions.value.find((it) => it.key === key);
}

function update(key: string, changes: Partial<Submission>): void {
  submissions.value = submissions.value.map((it) => (it.key === key ? { ...it, ...changes } : it));
}
