/** A job's history: its submission, every attempt, and its end or what it waits for. */

import type { ComponentChildren } from "preact";
import { clusterNow } from "../api";
import { takes } from "../draw/takes";
import { moment, span } from "../format";
import { locale, t } from "../texts";
import type { Job } from "../wire";
import { type Attempt, attemptsOf } from "./attempts";
import { JobsLink } from "./link";
import { Status } from "./status";

export function Timeline({ job }: { job: Job }) {
  const attempts = attemptsOf(job);
  return (
    <>
      <ol class="job-timeline">
        <Entry job={job} atMs={job.submitted_ms}>
          <strong>{t.value.jobSubmitted}</strong>
        </Entry>
        {attempts.map((attempt, index) => (
          <AttemptEntry key={index} job={job} attempt={attempt} />
        ))}
        {job.phase !== "running" && <LastEntry job={job} />}
      </ol>
      {attempts.some(({ outcome }) => outcome === "interrupted") && (
        <p class="hint">{t.value.interruptedHint}</p>
      )}
      {attempts.length < job.attempt && (
        <p class="hint">{t.value.attemptsUnlisted(job.attempt - attempts.length)}</p>
      )}
    </>
  );
}

function AttemptEntry({ job, attempt }: { job: Job; attempt: Attempt }) {
  const {
    number,
    outcome,
    cause,
    node,
    startedMs,
    endedMs,
    resumed: [image, step],
    error,
  } = attempt;
  return (
    <Entry job={job} atMs={startedMs || endedMs}>
      <strong>{t.value.attemptTitle(number)}</strong> <Status of={outcome} />{" "}
      {node > 0 && (
        <JobsLink node={String(node)} served_model={job.served_model ?? ""}>
          {t.value.nodeName(node)}
        </JobsLink>
      )}
      {startedMs > 0 && endedMs >= startedMs && (
        <span class="vitals">{span(endedMs - startedMs)}</span>
      )}
      {image + step > 0 && <p>{t.value.attemptResumed(image, step)}</p>}
      {error && <p>{t.value.failureText(error)}</p>}
      {outcome === "interrupted" && <p>{t.value.attemptInterrupted(cause)}</p>}
    </Entry>
  );
}

function LastEntry({ job }: { job: Job }) {
  const now = clusterNow();
  if (job.phase !== "queued")
    return (
      <Entry job={job} atMs={job.finished_ms}>
        <strong>{t.value.outcomeName(job.phase)}</strong>
        {job.phase !== "succeeded" && job.error && <p>{t.value.failureText(job.error)}</p>}
      </Entry>
    );
  return (
    <Entry job={job} atMs={0}>
      <strong>{t.value.queued(job.position)}</strong>
      {job.retry_at_ms > now && (
        <p>{t.value.nextAttemptAt(moment(job.retry_at_ms, now, locale.value))}</p>
      )}
      {takes.value.paused && <p>{t.value.paused}</p>}
    </Entry>
  );
}

function Entry({ job, atMs, children }: { job: Job; atMs: number; children: ComponentChildren }) {
  return (
    <li>
      <span>
        {moment(atMs, clusterNow(), locale.value)}
        {atMs > job.submitted_ms && <span class="vitals">+{span(atMs - job.submitted_ms)}</span>}
      </span>
      <div>{children}</div>
    </li>
  );
}
