/** The row and the dialog of a setting whose value is a list of texts. */

import { type Signal, signal } from "@preact/signals";
import { may } from "../access";
import { setConfig } from "../api";
import { t } from "../texts";
import type { ListSetting } from "../wire";
import { asked, plain } from "./acts";
import * as cli from "./cli";
import { config } from "./state";

/** These have at most one item. */
const SINGLE = ["comfy.pool", "comfy.upload_names", "labels.producer", "webhooks.public_url"];

export function ListRow({ list, version }: { list: ListSetting; version: number }) {
  const texts = t.value;
  return (
    <tr>
      <th scope="row">
        <span class="code">{list.key}</span>
        <p class="hint">{texts.settingAbout(list.key) ?? list.about}</p>
      </th>
      <td>
        {list.items.map((item) => (
          <p key={item} class="code">
            {item}
          </p>
        ))}
        {list.items.length > 0 ? <span class="tag warn">{texts.isChanged}</span> : texts.none}
      </td>
      <td class="hint spare">{texts.none}</td>
      <td class="acts">
        {may("admin") && (
          <button
            type="button"
            class="quiet"
            aria-label={`${texts.change}: ${list.key}`}
            onClick={() => askList(list, version)}
          >
            {texts.change}
          </button>
        )}
      </td>
    </tr>
  );
}

function askList(list: ListSetting, version: number): void {
  const text = signal(list.items.join("\n"));
  const items = () => text.value.split("\n").flatMap((line) => line.trim() || []);
  asked.value = {
    ...plain,
    title: t.value.confirmSetting(list.key),
    fields: <ListField list={list} text={text} />,
    cli: (why) => cli.setConfig({ [list.key]: cli.listValue(items()) }, version, why),
    run: async (why) => config.set(await setConfig({ [list.key]: items() }, version, why)),
  };
}

function ListField({ list, text }: { list: ListSetting; text: Signal<string> }) {
  const isSingle = SINGLE.includes(list.key);
  const field = {
    id: "setting",
    value: text.value,
    onInput: (event: { currentTarget: { value: string } }) => {
      text.value = event.currentTarget.value;
    },
  };
  return (
    <>
      <p>{t.value.settingAbout(list.key) ?? list.about}</p>
      <div class="field">
        <label for="setting">{list.key}</label>
        {isSingle ? <input {...field} autocomplete="off" /> : <textarea {...field} rows={4} />}
        <span class="hint">{isSingle ? t.value.settingTextHint : t.value.settingListHint}</span>
      </div>
    </>
  );
}
