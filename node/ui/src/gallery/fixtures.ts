/** Succeeded jobs for tests. */

import { job } from "../fixtures";
import type { Job } from "../wire";

/** Its id is `number`, and higher numbers finish later. */
export function finishedJob(number: number, changes: Partial<Job> = {}): Job {
  const images = Array.from({ length: changes.count ?? 1 }, (_, index) => ({
    digest: "",
    bytes: 1,
    media_type: "image/png",
    seed: String(7 + index),
    url: `/${number}/${index}`,
    artifact_url: "",
  }));
  return job({ id: String(number), phase: "succeeded", finished_ms: number, images, ...changes });
}
