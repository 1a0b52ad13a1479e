/** The page of one job: its state, timeline, images and parameters. */

import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useState } from "preact/hooks";
import { clusterNow, getJob } from "../api";
import { Confirmation } from "../cluster/confirm";
import { Loaded, Section } from "../cluster/panel";
import { type Seen, Source, useSources } from "../cluster/state";
import { opened, PictureButton } from "../draw/picture";
import { Warnings } from "../draw/warnings";
import { age, moment, span } from "../format";
import { Expiry } from "../gallery/expiry";
import { lastChanged } from "../gallery/stars";
import { hasStorage } from "../gallery/state";
import { tilesOf } from "../gallery/tiles";
import { CopyButton, copyText } from "../parts/copy";
import { TextOutputs, WorkflowButton } from "../pools/workflow";
import { locale, t } from "../texts";
import { ViewerDialog } from "../viewer/dialog";
import { JobParameters } from "../viewer/parameters";
import type { Job } from "../wire";
import { JobActions } from "./actions";
import { JobsLink } from "./link";
import { Status } from "./status";
import { Timeline } from "./timeline";
import { Webhook } from "./webhook";

const ACTIVE_REFRESH_MS = 2_000;
/** Reading a purged or unknown job costs a request to the bucket. */
const SETTLED_REFRESH_MS = 30_000;
/** A workflow may have a thousand files, without thumbnails. */
const PAGE_FILES = 64;

export function JobDetails({ id }: { id: string }) {
  const source = useMemo(() => new Source(() => getJob(id), refreshMs), [id]);
  useSources([source]);
  // The viewer can delete the job, so it is read again when the viewer closes.
  const isViewing = opened.value !== null;
  useEffect(() => (isViewing ? () => source.renew() : undefined), [isViewing, source]);
  const changed = lastChanged.value.find((job) => job.id === id);
  useEffect(
    () => (changed && source.seen.peek().data ? source.set(changed) : undefined),
    [changed],
  );
  const { data, problem } = source.seen.value;
  const isGone = problem?.status === 404;
  return (
    <div class="cluster job-details">
      <div class="section-head">
        <h1>
          <a href="#/jobs">{t.value.tabJobs}</a> / <span class="code">{id}</span>
        </h1>
        <CopyButton label={t.value.copyJobId} copy={() => copyText(id)} />
        {data && !isGone && <WorkflowButton job={data} />}
        {data && !isGone && <JobActions job={data} />}
      </div>
      {isGone ? (
        <p class="problem" role="alert">
          {t.value.jobNotFound}
        </p>
      ) : (
        <Loaded source={source}>{(job) => <Content job={job} source={source} />}</Loaded>
      )}
      <Confirmation />
    </div>
  );
}

function refreshMs({ data, problem }: Seen<Job>): number {
  const isSettled = problem
    ? [400, 404].includes(problem.status)
    : data &&
      data.finished_ms > 0 &&
      data.webhook_state !== "pending" &&
      !(data.archive === "pending" && hasStorage.value);
  return isSettled ? SETTLED_REFRESH_MS : ACTIVE_REFRESH_MS;
}

function Content({ job, source }: { job: Job; source: Source<Job> }) {
  const tiles = tilesOf(job);
  const [shown, setShown] = useState(PAGE_FILES);
  return (
    <>
      <Summary job={job} />
      <Warnings job={job} />
      <div class="halves">
        <div class="cluster">
          <Section id="job-timeline" title={t.value.jobTimeline}>
            <Timeline job={job} />
          </Section>
          {job.webhook && <Webhook job={job} onChange={(changed) => source.set(changed)} />}
          {tiles.length > 0 && (
            <Section
              id="job-images"
              title={job.workflow ? t.value.jobFiles : t.value.jobImages}
              aside={<Expiry job={job} />}
            >
              <div class="job-outputs">
                {tiles.slice(0, shown).map((tile) => (
                  <PictureButton key={tile.index} tile={tile} />
                ))}
              </div>
              {tiles.length > shown && (
                <button type="button" onClick={() => setShown(shown + PAGE_FILES)}>
                  {t.value.moreFiles(tiles.length - shown)}
                </button>
              )}
            </Section>
          )}
          {job.workflow?.manifest_url && <TextOutputs id={job.id} />}
        </div>
        {!job.served_model && (
          <Section id="job-parameters" title={t.value.jobParametersTitle}>
            <JobParameters job={job} />
          </Section>
        )}
      </div>
      <ViewerDialog tiles={tiles} />
    </>
  );
}

function Summary({ job }: { job: Job }) {
  const texts = t.value;
  const model = job.served_model ?? "";
  const fact = (name: string, value: ComponentChildren) => (
    <div>
      <dt>{name}</dt>
      <dd>{value}</dd>
    </div>
  );
  return (
    <dl class="summary">
      {fact(
        texts.jobPhase,
        <span role="status">
          <Status of={job.phase} />
          {job.waiting_reason && texts.comma + texts.waitingReason(job.waiting_reason)}
        </span>,
      )}
      {fact(
        texts.tenant,
        <JobsLink tenant={job.tenant} served_model={model}>
          {job.tenant}
        </JobsLink>,
      )}
      {model && fact(texts.servedModel, <JobsLink served_model={model}>{model}</JobsLink>)}
      {job.pool && fact(texts.pool, <JobsLink pool={job.pool}>{job.pool}</JobsLink>)}
      {job.path && fact(texts.jobEndpoint, job.path)}
      {fact(texts.priority, job.priority)}
      {fact(texts.jobAttempts, job.attempt)}
      {!!job.engine_ms && fact(texts.took, span(job.engine_ms))}
      {job.deadline_ms > 0 &&
        fact(texts.jobDeadline, moment(job.deadline_ms, clusterNow(), locale.value))}
      {job.max_runtime_s > 0 && fact(texts.jobRuntimeLimit, age(job.max_runtime_s * 1_000))}
      {job.archive === "archived" && fact(texts.objectStorage, texts.archived)}
      {job.archive === "pending" &&
        (hasStorage.value
          ? fact(texts.objectStorage, texts.archivePending)
          : fact(texts.viewerRetention, texts.starred))}
      {job.retry_of &&
        fact(
          texts.jobRetryOf,
          <a class="code" href={`#/jobs/${job.retry_of}`}>
            {job.retry_of}
          </a>,
        )}
    </dl>
  );
}
