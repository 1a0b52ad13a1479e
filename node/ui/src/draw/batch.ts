/** The combined state of the jobs that one press of Generate created. Pure. */

import { span } from "../format";
import type { Texts } from "../texts/en";
import type { Job, Phase } from "../wire";
import type { Submission } from "./submission";
import { isOver, share, type Tracked, words } from "./tracked";

export interface Batch {
  key: string;
  /** In the order of submission. */
  jobs: Tracked[];
  /** Present while some jobs have not been accepted. */
  submission?: Submission;
}

/**
 * Groups jobs and submissions, both oldest first, into batches, newest first. Those of an `earlier`
 * grouping keep their order, so a rejected submission stays behind the jobs that follow it.
 */
export function groupBatches(
  jobs: Iterable<Tracked>,
  submissions: Submission[],
  earlier: Batch[] = [],
): Batch[] {
  const batches = new Map<string, Batch>();
  const batchOf = (key: string) => {
    const batch = batches.get(key) ?? { key, jobs: [] };
    batches.set(key, batch);
    return batch;
  };
  for (const job of jobs) batchOf(job.batch).jobs.push(job);
  for (const submission of submissions) batchOf(submission.key).submission = submission;
  const ages = new Map(earlier.map(({ key }, age) => [key, age]));
  const ageOf = ({ key }: Batch) => ages.get(key) ?? -1;
  return [...batches.values()].reverse().sort((a, b) => ageOf(a) - ageOf(b));
}

export function isActive({ jobs, submission }: Batch): boolean {
  return submission?.problem === null || !jobs.every(isOver);
}

export function batchPrompt({ jobs, submission }: Batch): string {
  return jobs.find(({ job }) => job)?.job?.prompt ?? submission?.order.prompt ?? jobs[0]?.id ?? "";
}

/** From 0 to 1. Jobs that are still to be submitted count too, so that it does not fall. */
export function batchProgress(batch: Batch): number {
  return batch.jobs.reduce((sum, job) => sum + share(job), 0) / sizeOf(batch);
}

/** Returns the job whose state stands for the batch: work in progress first, then problems. */
export function leadingJob({ jobs }: Batch): Tracked | undefined {
  const inPhase = (phase: Phase) => jobs.find((one) => !one.gone && one.job?.phase === phase);
  const unfinished = inPhase("running") ?? jobs.find((one) => !isOver(one));
  return unfinished ?? inPhase("failed") ?? inPhase("cancelled") ?? inPhase("succeeded") ?? jobs[0];
}

export function succeededJobs({ jobs }: Batch): Job[] {
  return jobs.flatMap(({ job }) => (job?.phase === "succeeded" ? [job] : []));
}

export function batchStatus(batch: Batch, t: Texts): string {
  const { submission, jobs } = batch;
  if (submission?.problem === null && jobs.every(isOver)) {
    if (submission.waiting) return t.batchCount(succeededJobs(batch).length, sizeOf(batch));
    return submission.uploading ? t.uploading : t.sending;
  }
  const [leading, done, size] = [leadingJob(batch), succeededJobs(batch), sizeOf(batch)];
  if (!leading) return "";
  if (size === 1) return words(leading, t);
  if (done.length === size) {
    const startMs = Math.min(...done.map((job) => job.submitted_ms));
    return t.batchDone(size, span(Math.max(...done.map((job) => job.finished_ms)) - startMs));
  }
  const count = t.batchCount(done.length, size);
  return leading.job?.phase === "succeeded" ? count : `${words(leading, t)} · ${count}`;
}

function sizeOf({ jobs, submission }: Batch): number {
  return jobs.length + (submission ? (submission.order.count ?? 1) - submission.accepted : 0);
}
