/** The settings of the cluster with their defaults, and the history of their changes. */

import { useState } from "preact/hooks";
import { may } from "../access";
import { clusterNow } from "../api";
import { count, moment } from "../format";
import { locale, t } from "../texts";
import type { Config, ConfigVersion, ListSetting, Setting, SettingChange, SettingValue } from "../wire";
import { askSetting, askUndo, word } from "./acts";
import { ListRow } from "./list-setting";
import { Panel, Table } from "./panel";
import { inWords } from "./setting-value";
import { config, history } from "./state";

/** The settings that most operators change, in the order in which they are shown. */
const COMMON = [
  "retention.age_s", "retention.jobs", "queue.paused", "queue.jobs_max", "queue.tenant_jobs_max", "jobs.deadline_s",
  "jobs.attempts_max",
];

export function ConfigPanel() {
  const [onlyChanged, setOnlyChanged] = useState(false);
  const [search, setSearch] = useState("");
  const told = config.seen.value.data;
  const aside = (
    <>
      {told && <span class="hint">{t.value.configVersion(told.version)}</span>}
      <label class="check">
        <input type="checkbox" checked={onlyChanged} onChange={(event) => setOnlyChanged(event.currentTarget.checked)} />
        {t.value.onlyChanged}
      </label>
      <input type="search" class="search" aria-label={t.value.searchSettings} placeholder={t.value.searchSettings}
        value={search} onInput={(event) => setSearch(event.currentTarget.value)} />
    </>
  );
  return (
    <Panel id="config" title={t.value.configTitle} source={config} aside={aside}>
      {(told) => {
        // An older node sends no lists.
        const common = COMMON.flatMap((key) => told.settings.filter((one) => one.key === key));
        const all = [...new Set([...common, ...told.settings, ...(told.lists ?? [])])];
        const shown = all.filter((one) => matches(one, search) && (!onlyChanged || isChanged(one)));
        if (shown.length === 0) return <p class="empty">{search ? t.value.noSettingFound : t.value.allDefault}</p>;
        return [...new Set(shown.map(groupOf))].map((group) => (
          <div key={group}>
            <h3>{group}</h3>
            <Table label={group} head={<Head />} listed>
              {shown.filter((one) => groupOf(one) === group).map((one) =>
                "items" in one
                  ? <ListRow key={one.key} list={one} version={told.version} />
                  : <Row key={one.key} told={told} setting={one} />)}
            </Table>
          </div>
        ));
      }}
    </Panel>
  );
}

function isChanged(setting: Setting | ListSetting): boolean {
  return "items" in setting ? setting.items.length > 0 : setting.value !== setting.default;
}

function groupOf(setting: Setting | ListSetting): string {
  return COMMON.includes(setting.key) ? t.value.settingsCommon : topicOf(setting);
}

function topicOf({ key }: Setting | ListSetting): string {
  return t.value.settingGroup(key.split(".")[0] ?? key);
}

function matches(setting: Setting | ListSetting, search: string): boolean {
  const text = [setting.key, topicOf(setting), t.value.settingAbout(setting.key) ?? setting.about].join(" ").toLowerCase();
  return search.toLowerCase().split(/\s+/).every((part) => text.includes(part));
}

function Head() {
  return (
    <>
      <th scope="col">{t.value.key}</th>
      <th scope="col">{t.value.value}</th>
      <th scope="col" class="spare">{t.value.range}</th>
      <th scope="col" class="acts">{t.value.actions}</th>
    </>
  );
}

function Row({ told, setting }: { told: Config; setting: Setting }) {
  const isDefault = setting.value === setting.default;
  const isFlag = typeof setting.default === "boolean";
  return (
    <tr>
      <th scope="row">
        <span class="code">{setting.key}</span>
        <p class="hint">{t.value.settingAbout(setting.key) ?? setting.about}</p>
      </th>
      <td>
        {shown(setting.value, setting)}
        {!isDefault && <span class="tag warn">{t.value.isChanged}</span>}
        {!isDefault && <p class="hint">{t.value.defaultValue}: {shown(setting.default, setting)}</p>}
      </td>
      <td class="hint spare">{isFlag ? t.value.none : `${shown(setting.least, setting)} … ${shown(setting.most, setting)}`}</td>
      <td class="acts">
        {may("admin") && (
          <button type="button" class="quiet" aria-label={`${t.value.change}: ${setting.key}`}
            onClick={() => askSetting(told, setting)}>
            {t.value.change}
          </button>
        )}
      </td>
    </tr>
  );
}

function shown(value: SettingValue, { unit }: Setting): string {
  if (typeof value !== "number") return value ? t.value.on : t.value.off;
  return inWords(value, unit, locale.value) ?? `${count(value, locale.value)} ${t.value.unit(unit, value)}`;
}

export function HistoryPanel() {
  return (
    <Panel id="history" title={t.value.historyTitle} source={history}>
      {({ versions }) =>
        versions.length === 0 ? (
          <p class="empty">{t.value.historyNone}</p>
        ) : (
          <ol class="versions" aria-label={t.value.historyTitle} tabIndex={0}>{versions.map((one) => <Version key={one.version} one={one} />)}</ol>
        )
      }
    </Panel>
  );
}

function Version({ one }: { one: ConfigVersion }) {
  const told = config.seen.value.data;
  const isLast = told?.version === one.version;
  return (
    <li>
      <div class="section-head">
        <strong>{t.value.configVersion(one.version)}</strong>
        <span class="hint">{moment(one.at_ms, clusterNow(), locale.value)} {one.who}</span>
        {may("admin") && told && isLast && (
          <button type="button" class="quiet" onClick={() => askUndo(told, one)}>{t.value.undo}</button>
        )}
      </div>
      {one.why && <p>{one.why}</p>}
      <ul class="diff" aria-label={t.value.changes}>{one.changes.map((change) => <Diff key={change.key} change={change} />)}</ul>
    </li>
  );
}

function Diff({ change }: { change: SettingChange }) {
  return (
    <li class="code">
      {change.key}: <del>{word(change.before)}</del> → <ins>{word(change.after)}</ins>
    </li>
  );
}
