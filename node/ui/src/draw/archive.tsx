/** The button that keeps a job's results, and the badge of a kept job. */

import { useEffect, useState } from "preact/hooks";
import { ApiError, getJob, keepJob } from "../api";
import { whileVisible } from "../parts/visible";
import { t, whyOf } from "../texts";
import type { Job } from "../wire";
import { addToGallery } from "./gallery-state";
import { takes } from "./takes";

/** How often an open job that awaits archiving is read again. */
const REFRESH_MS = 2_000;

export function ArchiveBadge({ job }: { job: Job }) {
  if (job.archive === "archived") return <span class="tag strong">{t.value.archived}</span>;
  return job.archive === "pending" ? <span class="tag">{t.value.archivePending}</span> : null;
}

/** Give it the job's id as its key. */
export function Keep({ job: first }: { job: Job }) {
  const [job, setJob] = useState(first);
  const [error, setError] = useState<ApiError | null>(null);
  const update = (read: Job) => {
    setJob(read);
    addToGallery(read);
  };
  const isPending = job.archive === "pending";
  useEffect(() => {
    // After a failed read, the badge stays as it is until the next one.
    const refresh = () => void getJob(job.id).then(update, () => {});
    return isPending ? whileVisible(refresh, REFRESH_MS) : undefined;
  }, [isPending, job.id]);
  const keep = async () => {
    setError(null);
    try {
      update(await keepJob(job.id));
    } catch (failure) {
      setError(
        failure instanceof ApiError ? failure : new ApiError("unreachable", String(failure)),
      );
    }
  };
  return (
    <>
      {job.archive === "none" && takes.value.keep && (
        <button type="button" title={t.value.keepHint} onClick={() => void keep()}>
          {t.value.keep}
        </button>
      )}
      <ArchiveBadge job={job} />
      {error && (
        <span class="fault" role="alert">
          {t.value.notKept(whyOf(error))}
        </span>
      )}
    </>
  );
}
