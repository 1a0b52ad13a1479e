/** Asks for confirmation to create, limit or revoke an API key. */

import { type Signal, signal } from "@preact/signals";
import { caller, noticeStatus } from "../access";
import { send, setConfig } from "../api";
import { t } from "../texts";
import type { Config, Schemas } from "../wire";
import { asked, plain } from "./acts";
import * as cli from "./cli";
import { KEY_LIMITS, limitOf, limitSetting } from "./fleet";
import { config } from "./state";

const ROLES = ["generate", "view", "operate", "admin"] as const;
const EXPIRY_DAYS_MAX = 366;

/** New keys whose secrets have not been dismissed yet. They are held in memory only. */
export const createdKeys = signal<Schemas["NewKey"][]>([]);

export function askCreateKey(): void {
  const draft = signal<cli.KeyDraft>({ name: "", role: "generate", tenant: "", days: "" });
  asked.value = {
    ...plain,
    title: t.value.keyCreate,
    fields: <KeyFields draft={draft} />,
    cli: (why) => cli.createKey(draft.value, why),
    run: async (why) => {
      const { name, role, tenant, days } = draft.value;
      const request = {
        name,
        role,
        tenant: tenant || undefined,
        expires_in_s: Number(days) * 86_400,
        why,
      };
      const key = await send<Schemas["NewKey"]>("POST", "/api/v1/keys", request);
      createdKeys.value = [...createdKeys.value, key];
    },
  };
}

export function askLimitKey(name: string, current: Config): void {
  const draft = signal({
    jobs_per_minute: limitOf(current, "jobs_per_minute", name),
    images_per_day: limitOf(current, "images_per_day", name),
  });
  asked.value = {
    ...plain,
    title: t.value.confirmLimits(name),
    effects: [t.value.effectLimits],
    fields: KEY_LIMITS.map((kind) => (
      <div key={kind} class="field">
        <label for={kind}>{t.value[kind]}</label>
        <input
          id={kind}
          type="number"
          min={0}
          defaultValue={draft.value[kind]}
          onInput={(event) => {
            draft.value = { ...draft.value, [kind]: Number(event.currentTarget.value) };
          }}
        />
      </div>
    )),
    cli: (why) => cli.limitKey(name, draft.value, why),
    run: async (why) => {
      const set = KEY_LIMITS.map((kind) => [limitSetting(kind, name), draft.value[kind] || null]);
      config.set(await setConfig(Object.fromEntries(set), current.version, why));
    },
  };
}

export function askRevokeKey(name: string, isWorker: boolean): void {
  const isOwn = caller.value?.key?.name === name;
  asked.value = {
    ...plain,
    title: t.value.confirmRevoke(name),
    effects: [isWorker ? t.value.effectRevokeWorker : t.value.effectRevoke],
    warnings: isOwn ? [t.value.effectRevokeOwn] : [],
    takesReason: false,
    cli: () => cli.revokeKey(name),
    run: async () => {
      await send("DELETE", `/api/v1/keys/${encodeURIComponent(name)}`, undefined);
      dismissSecret(name);
      if (isOwn) noticeStatus(401);
    },
  };
}

export function dismissSecret(name: string): void {
  createdKeys.value = createdKeys.value.filter((key) => key.name !== name);
}

function KeyFields({ draft }: { draft: Signal<cli.KeyDraft> }) {
  const { name, role } = draft.value;
  const bind = (field: keyof cli.KeyDraft) => ({
    id: `key-${field}`,
    autocomplete: "off",
    onInput: (event: { currentTarget: { value: string } }) => {
      draft.value = { ...draft.value, [field]: event.currentTarget.value.trim() };
    },
  });
  return (
    <>
      <div class="field">
        <label for="key-name">{t.value.keyName}</label>
        <input {...bind("name")} required autofocus />
      </div>
      <div class="field">
        <label for="key-role">{t.value.role}</label>
        <select {...bind("role")}>
          {ROLES.map((one) => (
            <option key={one}>{one}</option>
          ))}
        </select>
        <span class="hint">{t.value.roleAllows(role)}</span>
      </div>
      <div class="fields">
        <div class="field">
          <label for="key-tenant">{t.value.tenant}</label>
          <input {...bind("tenant")} placeholder={role === "generate" ? name : ""} />
        </div>
        <div class="field">
          <label for="key-days">{t.value.keyDays}</label>
          <input
            {...bind("days")}
            type="number"
            min={1}
            max={EXPIRY_DAYS_MAX}
            placeholder={t.value.keyNever}
          />
        </div>
      </div>
    </>
  );
}
