/** Who belongs to the cluster, and how each of them is. */

import { may } from "../access";
import { isToy } from "../draw/toy";
import { bytes, count, engineName, model } from "../format";
import { queueOf } from "../jobs/filters";
import { JobsLink } from "../jobs/link";
import { captionOf } from "../pools/files";
import { locale, t } from "../texts";
import type { Cluster, Member } from "../wire";
import { askDrain, askTransfer } from "./acts";
import { isEphemeral } from "./fleet";
import { hasWrongVersion } from "./models";
import { Panel, Table } from "./panel";
import { lagOf, lastIndex } from "./quorum";
import { cluster, findings, models, running } from "./state";

/** Entries; a follower in step is behind by what is on its way. */
const LAG_WORTH_MARKING = 1_000;
/** Cards slow down from about here on. */
const CELSIUS_WORTH_MARKING = 85;

export function MembersPanel() {
  const told = cluster.seen.value.data;
  const aside = told && may("operate") && told.leader > 0 && (
    <button type="button" onClick={() => askTransfer(told, 0)}>{t.value.transferAny}</button>
  );
  return (
    <Panel id="members" title={t.value.membersTitle} source={cluster} aside={aside} folds>
      {(told) => {
        const members = told.members.filter((member) => !isEphemeral(member));
        const placed = members.some(placeOf);
        return (
          <Table label={t.value.membersTitle} head={<Head placed={placed} />} listed>
            {members.map((member) => <Row key={member.node} told={told} member={member} placed={placed} />)}
          </Table>
        );
      }}
    </Panel>
  );
}

/** Region and zone, as far as they were told. */
function placeOf(member: Member): string {
  return [member.labels["region"], member.labels["zone"]].filter(Boolean).join(" / ");
}

/** Places have a column where any member has one: the table is wide without. */
function Head({ placed }: { placed: boolean }) {
  const names = [
    t.value.member, t.value.state, t.value.role, t.value.draws, ...(placed ? [t.value.place] : []), t.value.model,
    t.value.engine, t.value.address,
  ];
  return (
    <>
      {names.map((name) => <th key={name} scope="col">{name}</th>)}
      <th scope="col" class="number" title={t.value.lagHint}>{t.value.lag}</th>
      <th scope="col" class="acts">{t.value.actions}</th>
    </>
  );
}

function Row({ told, member, placed }: { told: Cluster; member: Member; placed: boolean }) {
  const lag = lagOf(member, lastIndex(told));
  const isVoter = member.role === "voter";
  const examined = findings.seen.value.data?.peers?.find(({ node }) => node === member.node);
  return (
    <tr>
      <th scope="row" class="number" data-name={t.value.member}>
        <JobsLink node={String(member.node)} {...queueOf(member)}>{member.node}</JobsLink>
      </th>
      <td class="fixed" data-name={t.value.state}>
        <Liveness told={told} member={member} />
        {member.draining && <span class="tag">{t.value.draining}</span>}
      </td>
      <td class="fixed" data-name={t.value.role}>
        {isVoter ? t.value.voter : t.value.learner}
        {member.leader && <span class="tag strong">{t.value.leads}</span>}
        {member.witness && <span class="tag">{t.value.witness}</span>}
      </td>
      <td class="draws" data-name={t.value.draws}><Draws member={member} /></td>
      {placed && <td data-name={t.value.place}>{placeOf(member) || t.value.none}</td>}
      <td class="fixed" data-name={t.value.model}>
        <Model member={member} differs={hasWrongVersion(member, models.seen.value.data)} />
        {examined !== undefined && examined.model_files > 0 && (
          <span class="vitals" title={t.value.filesWholeHint}>{t.value.filesWhole(examined.model_files)}</span>
        )}
      </td>
      <td class="long" data-name={t.value.engine}><Engine member={member} /></td>
      <td data-name={t.value.address}>
        <span class="code">{member.address}</span>
        <Version member={member} told={told} version={examined?.version ?? ""} />
      </td>
      <td class="number" data-name={t.value.lag}>
        <span class={lag !== null && lag >= LAG_WORTH_MARKING ? "bad" : ""}>
          {lag === null ? t.value.none : count(lag, locale.value)}
        </span>
      </td>
      <td class="acts">
        {may("operate") && (
          <button type="button" class="quiet" onClick={() => askDrain(told, member)}
            aria-label={`${member.draining ? t.value.resume : t.value.drain}: ${t.value.nodeName(member.node)}`}>
            {member.draining ? t.value.resume : t.value.drain}
          </button>
        )}
        {may("operate") && isVoter && !member.leader && !member.witness && member.alive && told.leader > 0 && (
          <button type="button" class="quiet" onClick={() => askTransfer(told, member.node)}
            aria-label={`${t.value.makeLeader}: ${t.value.nodeName(member.node)}`}>
            {t.value.makeLeader}
          </button>
        )}
      </td>
    </tr>
  );
}

function Liveness({ told, member }: { told: Cluster; member: Member }) {
  // Only a leader knows who is alive.
  if (told.leader === 0) return <span class="dot">{t.value.unknown}</span>;
  if (!member.alive) return <span class="dot fail">{t.value.dead}</span>;
  return <span class={`dot ${member.draining ? "warn" : "ok"}`}>{t.value.alive}</span>;
}

/** Its program's version, and the feature level that it understands. */
function Version({ member, told, version }: { member: Member; told: Cluster; version: string }) {
  const level = member.features === 0 ? "" : t.value.featureLevel(member.features);
  const isBehind = member.features !== 0 && member.features < told.features;
  return <span class={`vitals ${isBehind ? "bad" : ""}`}>{[version, level].filter(Boolean).join(t.value.comma)}</span>;
}

/** What it draws now, and how many slots of it are taken. */
function Draws({ member }: { member: Member }) {
  if (member.slots === 0) return <>{t.value.none}</>;
  const jobs = running.seen.value.data?.jobs.filter((job) => job.node === member.node) ?? [];
  return (
    <>
      <JobsLink phase="running" node={String(member.node)} {...queueOf(member)}>
        <span class="fixed" title={t.value.slotsOf(member.leases, member.slots)}>{member.leases} / {member.slots}</span>
      </JobsLink>
      {jobs[0] && <span class="one-line" title={jobs.map(captionOf).join("\n")}>{captionOf(jobs[0])}</span>}
    </>
  );
}

function Engine({ member }: { member: Member }) {
  const { engine, memory_bytes: taken = 0, memory_total_bytes: total = 0, celsius = null } = member;
  if (!engine) return <>{t.value.engineNone}</>;
  const facts = [
    taken > 0 ? (total > 0 ? t.value.memoryOf(bytes(taken), bytes(total)) : bytes(taken)) : "",
    celsius === null ? "" : `${celsius} °C`,
  ].filter(Boolean);
  return (
    <>
      <span title={engine}>{engineName(engine)}</span>
      {member.self_test_warning && <span class="tag warn">{t.value.workerState("suspect")}</span>}
      {member.cpu_fallback && (
        <span class="tag warn" title={member.cpu_fallback.message}>{t.value.workerState("cpu")}</span>
      )}
      {facts.length > 0 && (
        <span class={`vitals ${celsius !== null && celsius >= CELSIUS_WORTH_MARKING ? "bad" : ""}`}>{facts.join(t.value.comma)}</span>
      )}
    </>
  );
}

function Model({ member, differs }: { member: Member; differs: boolean }) {
  if (member.serves) return <>{member.serves}</>;
  if (member.model === "") return <>{t.value.none}</>;
  const { name, hash } = model(member.model);
  return (
    <span title={member.model}>
      {name} <span class="code">{hash}</span>
      {isToy(member) && <span class="tag">{t.value.toyTag}</span>}
      {differs && <span class="tag fail">{t.value.differs}</span>}
    </span>
  );
}
