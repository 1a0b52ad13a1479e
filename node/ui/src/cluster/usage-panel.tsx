/** The usage of each tenant that the caller may see. */

import { useEffect, useMemo, useState } from "preact/hooks";
import { apiKey } from "../access";
import { call } from "../api";
import { count, rate } from "../format";
import { whileVisible } from "../parts/visible";
import { locale, t } from "../texts";
import { saveFile } from "../viewer/save-file";
import type { Schemas } from "../wire";
import { Loaded, Section, Table } from "./panel";
import { Source } from "./state";
import { usageCsv } from "./usage-csv";

const PERIODS_DAYS = [1, 7, 30];
const REFRESH_MS = 10_000;
/** The download and the command line list all of them. */
const TENANTS_MAX = 50;

type Usage = Schemas["Usage"];

export function UsagePanel() {
  const [days, setDays] = useState(30);
  // Another key may see other tenants, so it gets a new source.
  const source = useMemo(
    () => new Source(() => call<Usage>(`/api/v1/usage?since=${days}d&stale=1`), REFRESH_MS),
    [days, apiKey.value],
  );
  useEffect(() => whileVisible(() => source.tick(), REFRESH_MS), [source]);
  if (days === 30 && source.seen.value.data?.rows.length === 0) return null;
  const period = (
    <select
      aria-label={t.value.usagePeriod}
      value={days}
      onChange={(event) => setDays(Number(event.currentTarget.value))}
    >
      {PERIODS_DAYS.map((one) => (
        <option key={one} value={one}>
          {t.value.usageDays(one)}
        </option>
      ))}
    </select>
  );
  return (
    <Section id="usage" title={t.value.usageTitle} aside={<span>{period}</span>} folds>
      <Loaded source={source}>{(usage) => <Content usage={usage} />}</Loaded>
    </Section>
  );
}

function Content({ usage }: { usage: Usage }) {
  const texts = t.value;
  if (usage.rows.length === 0) return <p class="empty">{texts.usageNone}</p>;
  const rows = usage.rows.toSorted((a, b) => b.engine_seconds - a.engine_seconds);
  const columns = [
    ["jobs", texts.tabJobs, count],
    ["images", texts.jobImages, count],
    ["megapixel_steps", texts.megapixelSteps, rate],
    ["engine_seconds", texts.engineSeconds, rate],
    ["tokens", texts.usageTokens, count],
  ] as const;
  const download = () =>
    saveFile(new Blob([usageCsv(usage.rows)]), `usage-${usage.since}-${usage.until}.csv`);
  const head = (
    <>
      <th scope="col">{texts.tenant}</th>
      {columns.map(([field, name]) => (
        <th key={field} scope="col" class="number">
          {name}
        </th>
      ))}
    </>
  );
  return (
    <>
      <Table label={texts.usageTitle} head={head}>
        {rows.slice(0, TENANTS_MAX).map((row) => (
          <tr key={row.tenant}>
            <th scope="row">{row.tenant || texts.otherTenants}</th>
            {columns.map(([field, , format]) => (
              <td key={field} class="number">
                {format(row[field], locale.value)}
              </td>
            ))}
          </tr>
        ))}
      </Table>
      <p class="hint">
        {texts.usageRange(usage.since, usage.until)}{" "}
        {rows.length > TENANTS_MAX && texts.usageMore(rows.length - TENANTS_MAX)}
      </p>
      <button type="button" onClick={download}>
        {texts.usageDownload}
      </button>
    </>
  );
}
