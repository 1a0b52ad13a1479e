/** The job table. Its filters and its page are held in the URL. */

import { signal } from "@preact/signals";
import { useEffect, useLayoutEffect, useMemo } from "preact/hooks";
import { call, clusterNow } from "../api";
import { Columns, Loaded, Table } from "../cluster/panel";
import { Source, useSources } from "../cluster/state";
import { deletedJobs } from "../draw/jobs";
import { PictureButton } from "../draw/picture";
import { count, moment, span } from "../format";
import { lastChanged } from "../gallery/stars";
import { tilesOf } from "../gallery/tiles";
import { captionOf } from "../pools/files";
import { routeQuery } from "../route";
import { locale, t } from "../texts";
import { ViewerDialog } from "../viewer/dialog";
import type { Job, JobList } from "../wire";
import { FilterBar } from "./filter-bar";
import { type Filters, filtersOf, jobsHref, listPath } from "./filters";
import { JobsLink } from "./link";
import { isUnfinished, selection } from "./selection";
import { SelectionBar } from "./selection-bar";
import { Status } from "./status";

const REFRESH_MS = 4_000;
const autoRefresh = signal(true);
/** The filters under which the selection was made. */
let selectedUnder = "";

export function JobTable() {
  const filters = filtersOf(routeQuery.value);
  const cursors = routeQuery.value.getAll("after");
  const path = listPath(filters, cursors);
  const interval = () => (autoRefresh.peek() ? REFRESH_MS : Infinity);
  const source = useMemo(() => new Source(() => call<JobList>(path), interval), [path]);
  useSources([source]);
  const jobs = useChanges(source, filters);
  return (
    <div class="panel job-table">
      <div class="section-head">
        <h1>{t.value.tabJobs}</h1>
        {jobsHref(filters, cursors) !== jobsHref({}) && <a href="#/jobs">{t.value.clearFilters}</a>}
        <label class="check">
          <input
            type="checkbox"
            checked={autoRefresh.value}
            onChange={(event) => (autoRefresh.value = event.currentTarget.checked)}
          />
          {t.value.autoRefresh}
        </label>
        <button type="button" onClick={() => source.renew()}>
          {t.value.refreshNow}
        </button>
      </div>
      <FilterBar filters={filters} />
      <SelectionBar jobs={jobs} filters={filters} />
      <Loaded source={source}>
        {(list) => (
          <>
            <Rows jobs={list.jobs} filters={filters} />
            <Pager list={list} filters={filters} cursors={cursors} />
          </>
        )}
      </Loaded>
      <ViewerDialog tiles={jobs.flatMap(tilesOf)} />
    </div>
  );
}

/** Keeps the selection and the page in step with each other, and returns the page's jobs. */
function useChanges(source: Source<JobList>, filters: Filters): Job[] {
  const jobs = source.seen.value.data?.jobs;
  const scope = jobsHref(filters);
  useLayoutEffect(() => {
    if (selectedUnder !== scope) selection.clear();
    selectedUnder = scope;
  }, [scope]);
  useEffect(() => selection.update(jobs ?? []), [jobs]);
  const changes = [selection.report.value, lastChanged.value, deletedJobs.value];
  useEffect(() => (source.seen.peek().data ? source.renew() : undefined), changes);
  return jobs ?? [];
}

function Rows({ jobs, filters }: { jobs: Job[]; filters: Filters }) {
  const texts = t.value;
  if (jobs.length === 0) return <p class="empty">{texts.noJobsFound}</p>;
  const request = filters.served_model ? texts.jobEndpoint : texts.prompt;
  const names = [
    texts.jobId,
    texts.jobPhase,
    texts.jobThumbnail,
    request,
    texts.tenant,
    texts.member,
    texts.jobAttempts,
    texts.jobSubmitted,
    texts.took,
  ];
  return (
    <Table label={texts.tabJobs} head={<Columns names={names} />}>
      {jobs.map((job) => (
        <Row key={job.id} job={job} filters={filters} />
      ))}
    </Table>
  );
}

function Row({ job, filters }: { job: Job; filters: Filters }) {
  const texts = t.value;
  const [tile] = tilesOf(job);
  return (
    <tr>
      <th scope="row" class="code">
        <Checkbox job={job} />
        <a href={`#/jobs/${job.id}`}>{job.id}</a>
      </th>
      <td>
        <Status of={job.phase} />
      </td>
      <td class="job-thumbnail">{tile && <PictureButton tile={tile} />}</td>
      <td class="job-request">
        <p title={captionOf(job)}>{job.path ?? captionOf(job)}</p>
        {job.waiting_reason && <p class="hint">{texts.waitingReason(job.waiting_reason)}</p>}
        {job.phase === "failed" && <p class="fault">{texts.failureText(job.error)}</p>}
      </td>
      <td data-name={texts.tenant}>
        <JobsLink {...filters} tenant={job.tenant}>
          {job.tenant}
        </JobsLink>
      </td>
      <td data-name={texts.member}>
        {job.node > 0 ? (
          <JobsLink {...filters} node={String(job.node)}>
            {job.node}
          </JobsLink>
        ) : (
          texts.none
        )}
      </td>
      <td data-name={texts.jobAttempts}>{job.attempt}</td>
      <td>{moment(job.submitted_ms, clusterNow(), locale.value)}</td>
      <td data-name={texts.took}>{job.engine_ms ? span(job.engine_ms) : undefined}</td>
    </tr>
  );
}

/** A finished job has an empty place, so that the ids stay aligned. */
function Checkbox({ job }: { job: Job }) {
  if (!isUnfinished(job)) return <span class="job-check" />;
  const isSelected = selection.jobs.value.has(job.id);
  return (
    <label class="job-check">
      <input
        type="checkbox"
        checked={isSelected}
        aria-label={t.value.jobSelect(job.id)}
        onChange={() => (isSelected ? selection.remove([job]) : selection.add([job]))}
      />
    </label>
  );
}

function Pager({ list, filters, cursors }: { list: JobList; filters: Filters; cursors: string[] }) {
  if (list.total === 0 && cursors.length === 0) return null;
  return (
    <nav class="section-head" aria-label={t.value.jobPages}>
      <span class="hint">
        {t.value.jobPageOf(cursors.length + 1, count(list.total, locale.value))}
      </span>
      {cursors.length > 0 && (
        <a class="button" href={jobsHref(filters, cursors.slice(0, -1))}>
          {t.value.previous}
        </a>
      )}
      {list.next && (
        <a class="button" href={jobsHref(filters, [...cursors, list.next])}>
          {t.value.next}
        </a>
      )}
    </nav>
  );
}
