/** The pools with their queues, workers and tenants. */

import { type Signal, signal } from "@preact/signals";
import { may } from "../access";
import { clusterNow, setConfig } from "../api";
import { asked, plain } from "../cluster/acts";
import * as cli from "../cluster/cli";
import { Columns, Section, Table } from "../cluster/panel";
import { config, nowMs, queue } from "../cluster/state";
import { age, count } from "../format";
import { JobsLink } from "../jobs/link";
import { locale, t } from "../texts";
import type { Config, Schemas } from "../wire";

type Pool = Schemas["Pool"];

export function PoolsPanel() {
  const texts = t.value;
  // An older node has no such field.
  const pools = queue.seen.value.data?.pools ?? [];
  if (pools.length === 0) return null;
  const names = [
    texts.pool,
    texts.poolProtocol,
    texts.queueQueued,
    texts.queueRunning,
    texts.oldest,
    texts.poolWorkers,
    texts.poolTenants,
  ];
  return (
    <Section id="pools" title={texts.poolsTitle}>
      <Table label={texts.poolsTitle} head={<Columns names={names} />}>
        {pools.map((pool) => (
          <Row key={pool.name} pool={pool} />
        ))}
      </Table>
    </Section>
  );
}

function Row({ pool }: { pool: Pool }) {
  const texts = t.value;
  const { name, queued, leased, slots, oldest_ms } = pool;
  const now = nowMs.value && clusterNow();
  const settings = may("admin") && config.seen.value.data;
  return (
    <tr>
      <th scope="row">
        <JobsLink pool={name}>{name}</JobsLink>
      </th>
      <td>{pool.protocol}</td>
      <td>
        <JobsLink pool={name} phase="queued">
          {count(queued, locale.value)}
        </JobsLink>
      </td>
      <td>
        <JobsLink pool={name} phase="running">
          {slots + leased > 0 ? texts.slotsOf(leased, slots) : texts.noReadyWorker}
        </JobsLink>
      </td>
      <td>{oldest_ms > 0 ? age(now - oldest_ms) : texts.none}</td>
      <td>{pool.workers}</td>
      <td class="long">
        {pool.tenants.includes("*") ? texts.everyTenant : pool.tenants.join(", ")}{" "}
        {settings && (
          <button
            type="button"
            class="quiet"
            aria-label={texts.confirmTenants(name)}
            onClick={() => askTenants(settings, pool)}
          >
            {texts.change}
          </button>
        )}
      </td>
    </tr>
  );
}

function askTenants({ version }: Config, pool: Pool): void {
  const typed = signal(pool.tenants.join(","));
  const set = () => ({ [`pools.tenants.${pool.name}`]: typed.value.trim() || null });
  asked.value = {
    ...plain,
    title: t.value.confirmTenants(pool.name),
    warnings: pool.protocol === "comfyui" ? [t.value.poolTrust] : [],
    fields: <TenantsField typed={typed} />,
    cli: (why) => cli.setConfig(set(), version, why),
    run: async (why) => config.set(await setConfig(set(), version, why)),
  };
}

function TenantsField({ typed }: { typed: Signal<string> }) {
  return (
    <div class="field">
      <label for="pool-tenants">{t.value.poolTenants}</label>
      <input
        id="pool-tenants"
        autocomplete="off"
        autocapitalize="off"
        value={typed.value}
        onInput={(event) => (typed.value = event.currentTarget.value)}
      />
      <span class="hint">{t.value.poolTenantsHint}</span>
    </div>
  );
}
