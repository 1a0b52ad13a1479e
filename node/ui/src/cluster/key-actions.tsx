/** Asks for confirmation to create or revoke an API key. */

import { type Signal, signal } from "@preact/signals";
import { caller, noticeStatus } from "../access";
import { send } from "../api";
import { t } from "../texts";
import type { Schemas } from "../wire";
import { asked, plain } from "./acts";
import * as cli from "./cli";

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

export function askRevokeKey(name: string): void {
  const isOwn = caller.value?.key?.name === name;
  asked.value = {
    ...plain,
    title: t.value.confirmRevoke(name),
    effects: [t.value.effectRevoke],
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
