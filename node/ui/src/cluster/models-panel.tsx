/** The model versions, each node's version, and the rollout. */

import { may } from "../access";
import { clusterNow } from "../api";
import { isToy } from "../draw/toy";
import { bytes, count, moment } from "../format";
import { locale, t } from "../texts";
import type { Models, ModelVersion, NodeModel } from "../wire";
import { askRollout } from "./model-actions";
import { firstNodes, nodeState, rolloutInProgress, storedOn, versionName } from "./models";
import { Panel, Table } from "./panel";
import { RolloutSection } from "./rollout";
import { inventory, models } from "./state";

/** The feature level of the model registry. */
const REGISTRY_LEVEL = 8;
const FILES_SHOWN_MAX = 3;
const NODES_SHOWN_MAX = 20;

export function ModelsPanel() {
  const current = models.seen.value.data;
  const aside = current?.active && <span class="hint">{policy(current)}</span>;
  return (
    <Panel id="models" title={t.value.modelsTitle} source={models} aside={aside} folds>
      {(current) => <Content current={current} />}
    </Panel>
  );
}

function policy({ mixed, pinned }: Models): string {
  if (mixed) return t.value.policyMixed;
  return pinned ? t.value.policyPinned : t.value.policyMajority;
}

function Content({ current }: { current: Models }) {
  const texts = t.value;
  if (current.features < REGISTRY_LEVEL) return <p class="empty">{texts.modelsNeedUpgrade}</p>;
  if (current.versions.length === 0) return <p class="empty">{texts.modelsNone}</p>;
  const head = (...names: string[]) =>
    names.map((name) => (
      <th key={name} scope="col">
        {name}
      </th>
    ));
  return (
    <>
      <div class="halves">
        <div>
          <Table
            label={texts.modelVersions}
            head={head(texts.version, texts.size, texts.storedOn, texts.added, texts.actions)}
            listed
          >
            {current.versions.map((version) => (
              <VersionRow key={version.id} current={current} version={version} />
            ))}
          </Table>
          <p class="hint">
            {texts.addVersionWith} <code class="code">atelier model add NAME SOURCE</code>
          </p>
        </div>
        <div>
          <Table
            label={texts.nodeVersions}
            head={head(texts.member, texts.loadedVersion, texts.state)}
            listed
          >
            {firstNodes(current, NODES_SHOWN_MAX).map((node) => (
              <NodeRow key={node.node} current={current} node={node} />
            ))}
          </Table>
          {current.nodes.length > NODES_SHOWN_MAX && (
            <p class="hint">
              {texts.moreRows(count(current.nodes.length - NODES_SHOWN_MAX, locale.value))}{" "}
              <code class="code">atelier model status</code>
            </p>
          )}
        </div>
      </div>
      {current.rollout && <RolloutSection current={current} rollout={current.rollout} />}
    </>
  );
}

function VersionRow({ current, version }: { current: Models; version: ModelVersion }) {
  const { id } = version;
  const name = versionName(current, id);
  const rollout = rolloutInProgress(current);
  return (
    <tr>
      <th scope="row" data-name={t.value.version}>
        {name}
        {isToy(version) && <span class="tag">{t.value.toyTag}</span>}
        {id === current.active && <span class="tag strong">{t.value.activeVersion}</span>}
        {id === rollout?.to && <span class="tag warn">{t.value.candidate}</span>}
        {id === current.previous && <span class="tag">{t.value.previousVersion}</span>}
        <span class="vitals code" title={id}>
          {version.model}
        </span>
        {version.variant && (
          <span class={version.variant_origin === "guess" ? "tag warn" : "vitals"}>
            {t.value.variant(version.variant, version.variant_origin ?? "")}
          </span>
        )}
      </th>
      <td class="fixed" data-name={t.value.size}>
        {bytes(version.bytes)}
      </td>
      <td class="fixed" data-name={t.value.storedOn}>
        {storedOn(current, version, inventory.seen.value.data, t.value)}
      </td>
      <td data-name={t.value.added}>{moment(version.added_ms, clusterNow(), locale.value)}</td>
      <td class="acts">
        {may("admin") && id !== current.active && !rollout && !current.mixed && (
          <button
            type="button"
            class="quiet"
            aria-label={`${t.value.rollOut}: ${name}`}
            onClick={() => askRollout(current, version)}
          >
            {t.value.rollOut}
          </button>
        )}
      </td>
    </tr>
  );
}

function NodeRow({ current, node }: { current: Models; node: NodeModel }) {
  const { level, text } = nodeState(current, node, t.value);
  const { differing_files: files, fault } = node;
  const more = files.length > FILES_SHOWN_MAX ? ["…"] : [];
  return (
    <tr>
      <th scope="row" data-name={t.value.member}>
        {node.node}
      </th>
      <td data-name={t.value.loadedVersion}>
        <span title={node.loaded}>{versionName(current, node.loaded) || t.value.none}</span>
        {rolloutInProgress(current)?.canary === node.node && (
          <span class="tag warn">{t.value.canary}</span>
        )}
        {files.length > 0 && (
          <span class="vitals bad" title={files.join("\n")}>
            {t.value.differsIn([...files.slice(0, FILES_SHOWN_MAX), ...more].join(t.value.comma))}
          </span>
        )}
      </td>
      <td data-name={t.value.state}>
        <span class={`dot ${level}`}>{text}</span>
        {node.fetch_total_bytes > 0 && (
          <span class="vitals">
            {t.value.fetchedBytes(bytes(node.fetched_bytes), bytes(node.fetch_total_bytes))}
          </span>
        )}
        {fault && (
          <span class="vitals bad">
            {t.value.storageFault(fault.kind, versionName(current, fault.version), fault.detail)}
          </span>
        )}
      </td>
    </tr>
  );
}
