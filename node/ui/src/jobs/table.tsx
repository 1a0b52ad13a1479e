/** The job table. Its filters and its page are held in the URL. */

import { signal } from "@preact/signals";
import { useMemo } from "preact/hooks";
import { call, clusterNow } from "../api";
import { Columns, Loaded, Table } from "../cluster/panel";
import { Source, useSources } from "../cluster/state";
import { age, count, moment, span } from "../format";
import { captionOf } from "../pools/files";
import { routeQuery } from "../route";
import { locale, t } from "../texts";
import type { Job, JobList } from "../wire";
import { FilterBar } from "./filter-bar";
import { type Filters, filtersOf, jobsHref, listPath } from "./filters";
import { JobsLink } from "./link";
import { Status } from "./status";

const REFRESH_MS = 4_000;
const autoRefresh = signal(true);

export function JobTable() {
  const filters = filtersOf(routeQuery.value);
  const cursors = routeQuery.value.getAll("after");
  const path = listPath(filters, cursors);
  const interval = () => (autoRefresh.peek() ? REFRESH_MS : Infinity);
  const source = useMemo(() => new Source(() => call<JobList>(path), interval), [path]);
  useSources([source]);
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
      <Loaded source={source}>
        {(list) => (
          <>
            <Rows jobs={list.jobs} filters={filters} />
            <Pager list={list} filters={filters} cursors={cursors} />
          </>
        )}
      </Loaded>
    </div>
  );
}

function Rows({ jobs, filters }: { jobs: Job[]; filters: Filters }) {
  const texts = t.value;
  if (jobs.length === 0) return <p class="empty">{texts.noJobsFound}</p>;
  const request = filters.served_model ? texts.jobEndpoint : texts.prompt;
  const names = [
    texts.jobId,
    texts.jobPhase,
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
  const now = clusterNow();
  return (
    <tr>
      <th scope="row" class="code">
        <a href={`#/jobs/${job.id}`}>{job.id}</a>
      </th>
      <td>
        <Status of={job.phase} />
      </td>
      <td class="job-request">
        <p title={captionOf(job)}>{job.path ?? captionOf(job)}</p>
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
      <td>{moment(job.submitted_ms, now, locale.value)}</td>
      <td>
        {job.finished_ms > 0
          ? span(job.finished_ms - job.submitted_ms)
          : age(now - job.submitted_ms)}
      </td>
    </tr>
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
