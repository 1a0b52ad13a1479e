/** The regions, the last switch and the last drill. */

import { clusterNow } from "../api";
import { moment, span } from "../format";
import { locale, t } from "../texts";
import type { Region, Regions } from "../wire";
import { Columns, Panel, Table } from "./panel";
import { regions } from "./state";

const NODES_NAMED_MAX = 8;

export function RegionsPanel() {
  const current = regions.seen.value.data;
  if (current?.regions.length === 0 && !current.last_drill) return null;
  const percent = current?.standby_capacity_percent ?? null;
  const aside = current && current.regions.length > 0 && (
    <span class="hint">
      {!current.primary && t.value.regionNoPrimary}
      {percent !== null && t.value.standbyCapacity(percent)}
    </span>
  );
  return (
    <Panel id="regions" title={t.value.regionsTitle} source={regions} aside={aside} folds>
      {(current) => <Content current={current} />}
    </Panel>
  );
}

function Content({ current }: { current: Regions }) {
  const texts = t.value;
  const last = current.last_switch;
  return (
    <>
      {current.regions.length > 0 && <RegionTable current={current} />}
      {last && <p class="hint">{texts.lastSwitch(when(last.at_ms), last.from, last.cause)}</p>}
      <LastDrill current={current} />
    </>
  );
}

function when(atMs: number): string {
  return moment(atMs, clusterNow(), locale.value);
}

function LastDrill({ current }: { current: Regions }) {
  const drill = current.last_drill;
  return (
    <p class={drill?.passed === false ? "bad" : "hint"}>
      {drill
        ? t.value.lastDrill(when(drill.at_ms), drill.target, drill.passed, span(drill.rto_ms))
        : t.value.drillNever}
    </p>
  );
}

function RegionTable({ current }: { current: Regions }) {
  const { regionName, state, regionNodes, regionVoters, regionReadySlots, regionRunning } = t.value;
  const names = [regionName, state, regionNodes, regionVoters, regionReadySlots, regionRunning];
  return (
    <Table label={t.value.regionsTitle} head={<Columns names={names} />} listed>
      {current.regions.map((region) => (
        <RegionRow key={region.name} current={current} region={region} />
      ))}
    </Table>
  );
}

function RegionRow({ current, region }: { current: Regions; region: Region }) {
  const texts = t.value;
  const isPrimary = region.name === current.primary;
  const serves = isPrimary || region.models.length > 0;
  const fault = serves ? texts.regionUnhealthy : texts.regionNoEngine;
  const level = serves ? "fail" : "";
  const nodes = region.nodes.slice(0, NODES_NAMED_MAX).map(texts.nodeName);
  if (region.nodes.length > nodes.length) {
    nodes.push(texts.moreNodes(region.nodes.length - nodes.length));
  }
  return (
    <tr>
      <th scope="row" data-name={texts.regionName}>
        {region.name}
        {current.primary && serves && (
          <span class="tag">{isPrimary ? texts.regionPrimary : texts.regionStandby}</span>
        )}
        {region.name === current.active && <span class="tag strong">{texts.regionActive}</span>}
      </th>
      <td data-name={texts.state}>
        <span class={`dot ${region.healthy ? "ok" : level}`}>
          {region.healthy ? texts.regionHealthy : fault}
        </span>
      </td>
      <td data-name={texts.regionNodes}>{nodes.join(texts.comma)}</td>
      <td data-name={texts.regionVoters}>{region.voters}</td>
      <td data-name={texts.regionReadySlots}>{region.ready_slots}</td>
      <td data-name={texts.regionRunning}>{region.leases}</td>
    </tr>
  );
}
