/** The backups in object storage and in the node's directory, and backing up on demand. */

import { signal } from "@preact/signals";
import { may } from "../access";
import { clusterNow, send } from "../api";
import { age, bytes, count, moment } from "../format";
import { CopyButton, copyText } from "../parts/copy";
import { locale, t } from "../texts";
import type { Schemas } from "../wire";
import { asked, plain } from "./acts";
import * as cli from "./cli";
import { Columns, Panel, Table } from "./panel";
import { backups, nowMs } from "./state";

type Backup = Schemas["Backup"];

/** The threshold of the alert AtelierBackupOld. */
const AGE_MS_MAX = 2 * 86_400_000;
const STORAGE_EXAMPLE = `[storage]
url = "s3://bucket/prefix"
credentials_file = "/etc/atelier/credentials"`;
const DIRECTORY_EXAMPLE = `[backup]
directory = "/mnt/nas/atelier"`;

/** While a requested backup has not appeared: the time of the newest one before it. */
const pendingAfterMs = signal<number | null>(null);

export function BackupsPanel() {
  const stored = backups.seen.value.data?.storage;
  const aside = may("admin") && stored?.configured && (
    <button type="button" onClick={() => askBackup(newestMs(stored.backups))}>
      {t.value.backUpNow}
    </button>
  );
  return (
    <Panel id="backups" title={t.value.backupsTitle} source={backups} aside={aside}>
      {({ node, storage, directory }) => (
        <>
          {!storage.configured && !directory.configured && <Setup node={node} />}
          {pendingAfterMs.value === newestMs(storage.backups) && (
            <p class="callout warn" role="status">
              {t.value.backupPending}
            </p>
          )}
          <Destination title={t.value.objectStorage} list={storage} />
          <Destination title={t.value.backupDirectory(node)} list={directory} />
          {directory.configured && (
            <p class="hint">
              {t.value.backupDirectoryHint} <code class="code">{cli.backUp(false)}</code>
            </p>
          )}
        </>
      )}
    </Panel>
  );
}

function Setup({ node }: { node: number }) {
  return (
    <div class="confirm">
      <p class="callout warn">{t.value.backupsNotConfigured(node)}</p>
      <p>{t.value.backupsSetup}</p>
      <pre class="line">{STORAGE_EXAMPLE}</pre>
      <pre class="line">{DIRECTORY_EXAMPLE}</pre>
    </div>
  );
}

function Destination({ title, list }: { title: string; list: Schemas["BackupList"] }) {
  if (!list.configured) return null;
  const texts = t.value;
  const names = [texts.when, texts.state, texts.backupKind, texts.backupContents, texts.actions];
  return (
    <>
      <h3>{title}</h3>
      {list.error ? (
        <p class="callout fail">{texts.failedToLoad(list.error)}</p>
      ) : (
        <Newest all={list.backups} />
      )}
      {list.backups.length > 0 && (
        <Table label={title} head={<Columns names={names} />} listed>
          {list.backups.map((backup) => (
            <Row key={backup.place} backup={backup} />
          ))}
        </Table>
      )}
    </>
  );
}

function Newest({ all }: { all: Backup[] }) {
  const complete = all.filter(isComplete);
  const faulty = all.length - complete.length;
  // Reading nowMs renders the age again on every tick.
  const ageMs = (nowMs.value && clusterNow()) - newestMs(complete);
  return (
    <p class={`callout ${faulty > 0 || ageMs > AGE_MS_MAX ? "warn" : "ok"}`}>
      {complete.length > 0 ? t.value.backupNewest(age(ageMs)) : t.value.backupsNone}{" "}
      {faulty > 0 && t.value.backupsFaulty(faulty)}
    </p>
  );
}

function Row({ backup }: { backup: Backup }) {
  const texts = t.value;
  const kind = backup.full ? texts.backupFull : texts.backupIncremental;
  const contents = texts.backupHolds(bytes(backup.bytes), count(backup.images, locale.value));
  return (
    <tr>
      <th scope="row" data-name={texts.when} title={backup.place}>
        {moment(backup.made_ms, clusterNow(), locale.value)}
      </th>
      <td data-name={texts.state}>
        <Condition backup={backup} />
      </td>
      <td data-name={texts.backupKind}>
        {backup.damage ? texts.none : kind}
        {backup.encrypted && <span class="tag">{texts.backupEncrypted}</span>}
      </td>
      <td data-name={texts.backupContents}>{backup.damage ? texts.none : contents}</td>
      <td class="acts">
        <CopyButton label={texts.backupCopyPlace} copy={() => copyText(backup.place)} />
      </td>
    </tr>
  );
}

function Condition({ backup }: { backup: Backup }) {
  if (isComplete(backup)) return <span class="dot ok">{t.value.backupComplete}</span>;
  const { damage, missing_images, missing_model_files } = backup;
  return (
    <>
      <span class="dot fail">{damage ? t.value.backupDamaged : t.value.backupIncomplete}</span>
      <p class="hint">{damage || t.value.backupLacks(missing_images, missing_model_files)}</p>
    </>
  );
}

function askBackup(previousMs: number): void {
  const full = signal(false);
  asked.value = {
    ...plain,
    title: t.value.backUpNow,
    effects: [t.value.effectBackup],
    takesReason: false,
    fields: (
      <label class="check">
        <input type="checkbox" onChange={(event) => (full.value = event.currentTarget.checked)} />
        {t.value.backupMakeFull}
      </label>
    ),
    cli: () => cli.backUp(full.value),
    run: async () => {
      const { backup } = await send<Schemas["StartedBackup"]>("POST", "/api/v1/backups", {
        full: full.value,
      });
      pendingAfterMs.value = backup ? null : previousMs;
    },
  };
}

function isComplete(backup: Backup): boolean {
  return !backup.damage && backup.missing_images + backup.missing_model_files === 0;
}

function newestMs(all: Backup[]): number {
  return Math.max(0, ...all.map((backup) => backup.made_ms));
}
