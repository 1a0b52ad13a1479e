/** The ephemeral workers: their number in each state, and a table of the first few. */

import { useSignal } from "@preact/signals";
import { may } from "../access";
import { bytes, count, engineName } from "../format";
import { queueOf } from "../jobs/filters";
import { JobsLink } from "../jobs/link";
import { locale, t } from "../texts";
import type { Cluster, Member } from "../wire";
import { askDrain } from "./acts";
import { isEphemeral } from "./fleet";
import { Columns, Panel, Table } from "./panel";
import { cluster } from "./state";
import {
  countByState,
  hostOf,
  matching,
  type Worker,
  type WorkerState,
  workersOf,
} from "./workers";

const ROWS_MAX = 20;
const LEVELS: Partial<Record<WorkerState, string>> = {
  unfit: "fail",
  suspect: "warn",
  cpu: "warn",
  hot: "warn",
  restarting: "warn",
  detached: "warn",
  draining: "warn",
  ready: "ok",
};

export function WorkersPanel() {
  if (!cluster.seen.value.data?.members.some(isEphemeral)) return null;
  return (
    <Panel id="workers" title={t.value.ephemeralWorkers} source={cluster} folds>
      {(current) => <Content current={current} />}
    </Panel>
  );
}

function Content({ current }: { current: Cluster }) {
  const texts = t.value;
  const search = useSignal("");
  const workers = workersOf(current.members, current.leader > 0);
  const found = matching(workers, search.value);
  const names = [
    texts.member,
    texts.workerHost,
    texts.state,
    texts.draws,
    texts.workerKey,
    texts.workerAttachedTo,
    texts.workerGpu,
    texts.workerFault,
    texts.actions,
  ];
  return (
    <>
      <dl class="summary">
        {countByState(workers).map(([state, number]) => (
          <div key={state}>
            <dt>{texts.workerState(state)}</dt>
            <dd>{count(number, locale.value)}</dd>
          </div>
        ))}
      </dl>
      {(workers.length > ROWS_MAX || search.value !== "") && (
        <input
          type="search"
          aria-label={texts.workerSearch}
          placeholder={texts.workerSearch}
          value={search.value}
          onInput={(event) => {
            search.value = event.currentTarget.value;
          }}
        />
      )}
      <Table label={texts.ephemeralWorkers} head={<Columns names={names} />} listed>
        {found.slice(0, ROWS_MAX).map((worker) => (
          <Row key={worker.member.node} current={current} worker={worker} />
        ))}
      </Table>
      {found.length > ROWS_MAX && (
        <p class="hint">
          {texts.moreRows(count(found.length - ROWS_MAX, locale.value))}{" "}
          <code class="code">atelier worker list</code>
        </p>
      )}
    </>
  );
}

function Row({ current, worker: { member, state } }: { current: Cluster; worker: Worker }) {
  const texts = t.value;
  const { node, worker: report } = member;
  const action = member.draining ? texts.resume : texts.drain;
  return (
    <tr>
      <th scope="row" data-name={texts.member}>
        <JobsLink node={String(node)} {...queueOf(member)}>
          {node}
        </JobsLink>
      </th>
      <td class="long" data-name={texts.workerHost}>
        {hostOf(member)}
        <span class="vitals">
          {[member.labels.region, report?.version].filter(Boolean).join(texts.comma)}
        </span>
      </td>
      <td class="fixed" data-name={texts.state}>
        <span class={`dot ${LEVELS[state] ?? ""}`}>{texts.workerState(state)}</span>
      </td>
      <td class="fixed" data-name={texts.draws}>
        {member.slots > 0 ? `${member.leases} / ${member.slots}` : texts.none}
      </td>
      <td data-name={texts.workerKey}>{report?.key || texts.workerClusterToken}</td>
      <td class="fixed" data-name={texts.workerAttachedTo}>
        {report?.attached_to ? texts.nodeName(report.attached_to) : texts.none}
      </td>
      <td class="long" data-name={texts.workerGpu}>
        <Gpu member={member} />
      </td>
      <td class="long" data-name={texts.workerFault}>
        <bdi>{report?.detail || member.cpu_fallback?.message || texts.none}</bdi>
        {!!report?.restarts && <span class="vitals">{texts.workerRestarts(report.restarts)}</span>}
      </td>
      <td class="acts">
        {may("operate") && (
          <button
            type="button"
            class="quiet"
            aria-label={`${action}: ${texts.nodeName(node)}`}
            onClick={() => askDrain(current, member)}
          >
            {action}
          </button>
        )}
      </td>
    </tr>
  );
}

function Gpu({ member }: { member: Member }) {
  const { memory_bytes: used = 0, memory_total_bytes: total = 0, celsius = null } = member;
  const vitals = [
    total > 0 && t.value.memoryOf(bytes(used), bytes(total)),
    celsius !== null && `${celsius} °C`,
  ];
  return (
    <>
      <bdi>{member.worker?.gpu || engineName(member.engine) || t.value.none}</bdi>
      <span class="vitals">{vitals.filter(Boolean).join(t.value.comma)}</span>
    </>
  );
}
