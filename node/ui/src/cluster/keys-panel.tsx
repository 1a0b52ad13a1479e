/** The cluster's API keys, and the secret of a key that was just created. */

import { caller } from "../access";
import { clusterNow } from "../api";
import { count, moment } from "../format";
import { JobsLink } from "../jobs/link";
import { CopyButton, copyText } from "../parts/copy";
import { locale, t } from "../texts";
import type { Schemas } from "../wire";
import { limitOf } from "./fleet";
import { askCreateKey, askLimitKey, askRevokeKey, createdKeys, dismissSecret } from "./key-actions";
import { Columns, Panel, Table } from "./panel";
import { config, keys } from "./state";

export function KeysPanel() {
  const texts = t.value;
  const names = [
    texts.keyName,
    texts.role,
    texts.tenant,
    texts.keyCreated,
    texts.keyExpires,
    texts.keyLimits,
    texts.actions,
  ];
  const aside = (
    <button type="button" onClick={askCreateKey}>
      {texts.keyCreate}
    </button>
  );
  return (
    <Panel id="keys" title={texts.keysTitle} source={keys} aside={aside}>
      {({ keys, anonymous }) => (
        <>
          {createdKeys.value.map((key) => (
            <Secret key={key.id} created={key} />
          ))}
          {keys.length === 0 ? (
            <p class="empty">{texts.keysNone}</p>
          ) : (
            <Table label={texts.keysTitle} head={<Columns names={names} />} listed>
              {keys.map((key) => (
                <Row key={key.id} entry={key} />
              ))}
            </Table>
          )}
          <p class="hint">
            {texts.workerKeyCreateWith} <code class="code">atelier worker token NAME</code>
          </p>
          {anonymous !== "none" && (
            <p class="callout warn">
              {texts.anonymousRole(anonymous)} <code class="code">atelier auth anonymous none</code>
            </p>
          )}
        </>
      )}
    </Panel>
  );
}

/** Not a dialog, which a stray click or Escape would close before the secret is copied. */
function Secret({ created }: { created: Schemas["NewKey"] }) {
  return (
    <div class="callout warn" ref={reveal}>
      <strong role="alert">{t.value.keyShownOnce(created.name)}</strong>
      <span class="joined">
        <code class="line">{created.key}</code>
        <CopyButton label={t.value.copy} copy={() => copyText(created.key)} />
        <button type="button" onClick={() => dismissSecret(created.name)}>
          {t.value.dismiss}
        </button>
      </span>
    </div>
  );
}

function reveal(element: HTMLElement | null): void {
  element?.scrollIntoView({ block: "nearest" });
}

function limitsText(settings: Schemas["Config"], name: string): string {
  const jobs = limitOf(settings, "jobs_per_minute", name);
  const images = limitOf(settings, "images_per_day", name);
  const parts = [
    jobs > 0 && t.value.limitedJobs(count(jobs, locale.value)),
    images > 0 && t.value.limitedImages(count(images, locale.value)),
  ];
  return parts.filter(Boolean).join(t.value.comma) || t.value.none;
}

function Row({ entry }: { entry: Schemas["Key"] }) {
  const { name, role, tenant, created_ms, expires_ms } = entry;
  const texts = t.value;
  const now = clusterNow();
  const isWorker = role === "worker";
  // A worker key submits no jobs, so it has no limits.
  const settings = isWorker ? null : config.seen.value.data;
  return (
    <tr>
      <th scope="row" data-name={texts.keyName}>
        {name}
        {caller.value?.key?.name === name && <span class="tag strong">{texts.keyOwn}</span>}
      </th>
      <td data-name={texts.role}>{role}</td>
      <td data-name={texts.tenant}>
        {tenant ? (
          <JobsLink tenant={tenant}>{tenant}</JobsLink>
        ) : entry.pool ? (
          texts.onlyForPool(entry.pool)
        ) : (
          texts.none
        )}
      </td>
      <td data-name={texts.keyCreated}>{moment(created_ms, now, locale.value)}</td>
      <td data-name={texts.keyExpires}>
        {expires_ms > 0 ? moment(expires_ms, now, locale.value) : texts.keyNever}
        {expires_ms > 0 && expires_ms <= now && <span class="tag fail">{texts.keyExpired}</span>}
      </td>
      <td data-name={texts.keyLimits}>{settings && limitsText(settings, name)}</td>
      <td class="acts">
        {settings && (
          <button
            type="button"
            class="quiet"
            aria-label={`${texts.keyLimits}: ${name}`}
            onClick={() => askLimitKey(name, settings)}
          >
            {texts.keyLimits}
          </button>
        )}
        <button
          type="button"
          class="quiet"
          aria-label={`${texts.keyRevoke}: ${name}`}
          onClick={() => askRevokeKey(name, isWorker)}
        >
          {texts.keyRevoke}
        </button>
      </td>
    </tr>
  );
}
