/** The user's jobs, newest first, with one card per batch. */

import { tileKey, tilesOf } from "../gallery/tiles";
import { showGrid } from "../grid/cells";
import { gridOf } from "../grid/store";
import { Icon } from "../parts/icon";
import { Problem } from "../parts/problem";
import { t, whyOf } from "../texts";
import { loraList, versionName } from "../viewer/parameter-rows";
import { adviceFor } from "./advice";
import {
  type Batch,
  batchProgress,
  batchPrompt,
  batchStatus,
  isActive,
  leadingJob,
  succeededJobs,
} from "./batch";
import { control, reuseControlImage } from "./control-image";
import { activeBatch, batches, currentGrid, refreshed } from "./current-image";
import { form } from "./form-state";
import { cancelling, cancelProblem, dismiss, lineStands } from "./jobs";
import { formOf } from "./order";
import { Others } from "./others";
import { PictureButton, SourcePicture } from "./picture";
import { beginLike, restoreSource } from "./source";
import { cancelBatch, discard, remainderOf, type Submission, submitRemaining } from "./submission";
import { takes } from "./takes";
import { Warnings } from "./warnings";
import "./job-cards.css";

export function JobCards() {
  const finished = batches.value.filter((batch) => !isActive(batch) && !batch.submission);
  const problem = cancelProblem.value;
  return (
    <section class="job-cards" aria-labelledby="jobs-title">
      <div class="section-head">
        <h2 id="jobs-title">{t.value.jobsTitle}</h2>
        <span class="hint" role="status">
          {t.value.line(lineStands.value)}
        </span>
        {finished.length > 0 && (
          <button type="button" class="quiet" onClick={() => finished.forEach(remove)}>
            {t.value.jobsClear}
          </button>
        )}
      </div>
      {problem && <Problem text={t.value.cancelFailed(whyOf(problem))} error={problem} />}
      {batches.value.length === 0 && <p class="empty">{t.value.jobsNone}</p>}
      <ul>
        {batches.value.map((batch) => (
          <Card key={batch.key} batch={batch} />
        ))}
      </ul>
      <Others />
    </section>
  );
}

function Card({ batch }: { batch: Batch }) {
  const [job, prompt] = [leadingJob(batch)?.job, batchPrompt(batch)];
  // Steps arrive several times a second, which is too often for a screen reader.
  const withoutSteps = { ...batch, jobs: batch.jobs.map((one) => ({ ...one, progress: null })) };
  return (
    <li class="job-card" data-job={batch.jobs[0]?.id} data-phase={job?.phase ?? "unknown"}>
      <div class="job-card-head">
        {job?.image && <SourcePicture digest={job.image} prompt={prompt} />}
        <p class="job-prompt" title={prompt}>
          {prompt}
        </p>
        {gridOf(batch.key) && currentGrid.value?.key !== batch.key && (
          <button type="button" class="quiet" onClick={() => showGrid(batch.key)}>
            {t.value.gridShow}
          </button>
        )}
        <CardButton batch={batch} />
      </div>
      <p class={`job-state ${job?.phase === "failed" ? "bad" : ""}`}>
        {batchStatus(batch, t.value)}
      </p>
      <p class="visually-hidden" aria-live="polite">
        {batchStatus(withoutSteps, t.value)}
      </p>
      {isActive(batch) && <BatchProgress batch={batch} />}
      <Notes batch={batch} />
      {batch.submission && <Rejection submission={batch.submission} />}
      <div class="job-images">
        {succeededJobs(batch)
          .flatMap(tilesOf)
          .map((tile) => (
            <PictureButton key={tileKey(tile)} tile={refreshed(tile)} />
          ))}
      </div>
    </li>
  );
}

export function BatchProgress({ batch }: { batch: Batch }) {
  const label = t.value.progressLabel(batchPrompt(batch));
  return <progress max={1} value={batchProgress(batch)} aria-label={label} />;
}

function CardButton({ batch }: { batch: Batch }) {
  if (!isActive(batch)) {
    return (
      <button
        type="button"
        class="icon"
        aria-label={t.value.dismiss}
        title={t.value.dismiss}
        onClick={() => remove(batch)}
      >
        <Icon name="close" />
      </button>
    );
  }
  const isCancelling = batch.jobs.some(({ id }) => cancelling.value.has(id));
  return (
    <button
      type="button"
      title={activeBatch.value?.key === batch.key ? "Ctrl+Alt+Enter" : undefined}
      disabled={isCancelling}
      onClick={() => void cancelBatch(batch.key)}
    >
      {isCancelling ? t.value.cancelling : t.value.cancel}
    </button>
  );
}

/** Lists each note once. The jobs of a batch can differ, even in their model during a rollout. */
function Notes({ batch }: { batch: Batch }) {
  const texts = t.value;
  const notes = batch.jobs.flatMap(({ job, nodes }) => [
    job?.loras?.length && `${texts.loras}: ${loraList(job)}`,
    job?.model && `${texts.viewerModel}: ${versionName(job.model, takes.value, texts)}`,
    nodes.length > 1 && texts.path(nodes.join(" → ")),
    job?.phase === "failed" && isActive(batch) && texts.failed(job.error),
    adviceFor(job, texts),
    job?.phase === "cancelled" && job.error && texts.failureText(job.error),
  ]);
  const job = succeededJobs(batch)[0] ?? leadingJob(batch)?.job;
  return (
    <>
      {[...new Set(notes)].filter(Boolean).map((note) => (
        <p key={note} class="hint">
          {note}
        </p>
      ))}
      {job && <Warnings job={job} />}
    </>
  );
}

function Rejection({ submission }: { submission: Submission }) {
  const { problem, uploading, accepted, order, cells, waiting } = submission;
  if (waiting && cells)
    return <p class="callout warn">{t.value.gridWaits(cells.length - accepted)}</p>;
  if (!problem) return null;
  const [unanswered, refused] = uploading
    ? [t.value.uploadUnanswered, t.value.uploadFailed]
    : [t.value.noAnswer, t.value.notAccepted];
  const cause = problem.refusal === "unreachable" ? unanswered : refused(whyOf(problem));
  const text =
    accepted > 0 ? `${t.value.batchPartial(accepted, order.count ?? 1)} ${cause}` : cause;
  return (
    <>
      <Problem text={text} error={problem} retry={() => void submitRemaining(submission)} />
      <div class="buttons" hidden={cells !== undefined}>
        <button type="button" class="quiet" onClick={() => edit(submission)}>
          {t.value.edit}
        </button>
      </div>
    </>
  );
}

/** Moves the images that were not accepted back into the form. */
function edit(submission: Submission): void {
  const order = remainderOf(submission);
  form.value = formOf(order, Boolean(submission.source ?? order.image));
  // After a reload, a submission has only the digests of its images.
  if (submission.source) restoreSource(submission.source);
  else void beginLike(order);
  if (submission.control) control.set(submission.control);
  else void reuseControlImage(order);
  discard(submission.key);
  document.getElementById("prompt")?.focus();
}

function remove({ key, jobs }: Batch): void {
  discard(key);
  dismiss(jobs.map(({ id }) => id));
}
