/** The button that keeps a job's results. */

import { useEffect, useState } from "preact/hooks";
import { type ApiError, getJob, keepJob } from "../api";
import { asApiError } from "../gallery/requests";
import { whileVisible } from "../parts/visible";
import { t, whyOf } from "../texts";
import type { Job } from "../wire";
import { picked } from "./current-image";
import { addToGallery } from "./gallery-state";
import { opened } from "./picture";
import { takes } from "./takes";

/** How often an open job that awaits archiving is read again. */
const REFRESH_MS = 2_000;

/** Give it the job's id as its key. */
export function Keep({ job: first }: { job: Job }) {
  const [job, setJob] = useState(first);
  const [error, setError] = useState<ApiError | null>(null);
  const update = (read: Job) => {
    setJob(read);
    addToGallery(read);
    for (const shown of [opened, picked]) {
      if (shown.value?.job.id === read.id) shown.value = { ...shown.value, job: read };
    }
  };
  const isPending = job.archive === "pending";
  useEffect(() => {
    // After a failed read, the state stays as it is until the next one.
    const refresh = () => void getJob(job.id).then(update, () => {});
    return isPending ? whileVisible(refresh, REFRESH_MS) : undefined;
  }, [isPending, job.id]);
  const keep = async () => {
    setError(null);
    try {
      update(await keepJob(job.id));
    } catch (failure) {
      setError(asApiError(failure));
    }
  };
  return (
    <>
      {job.archive === "none" && takes.value.keep && (
        <button type="button" title={t.value.keepHint} onClick={() => void keep()}>
          {t.value.keep}
        </button>
      )}
      {error && (
        <span class="fault" role="alert">
          {t.value.notKept(whyOf(error))}
        </span>
      )}
    </>
  );
}
