/** The LoRA picker. It edits the tags in the prompt. */

import { Icon } from "../parts/icon";
import { t } from "../texts";
import { change, form } from "./form-state";
import { addLora, changeLora, LORAS_MAX, type LoraTag, lorasOf } from "./loras";
import { rangeOf } from "./table";
import { takes } from "./takes";

export function LoraField({ fault }: { fault: string | undefined }) {
  const chosen = lorasOf(form.value.prompt);
  const available = takes.value.loras;
  if (available.length === 0 && chosen.length === 0) return null;
  const isFull = chosen.length >= LORAS_MAX;
  const offered = isFull ? [] : available.filter((name) => !chosen.some((it) => it.name === name));
  return (
    <div class="field">
      <label for="loras">{t.value.loras}</label>
      <select
        id="loras"
        aria-invalid={fault !== undefined}
        aria-describedby="loras-fault"
        onChange={({ currentTarget: select }) => {
          if (select.value) change({ prompt: addLora(form.value.prompt, select.value) });
          select.value = "";
        }}
      >
        <option value="">{isFull ? t.value.faultLoraCount(LORAS_MAX) : t.value.loraAdd}</option>
        {offered.map((name) => (
          <option key={name} value={name}>
            {name}
          </option>
        ))}
      </select>
      {chosen.map((lora, index) => (
        <LoraRow key={`${index}:${lora.name}`} lora={lora} index={index} />
      ))}
      <span class="fault" id="loras-fault" role={fault ? "alert" : undefined}>
        {fault ?? ""}
      </span>
    </div>
  );
}

function LoraRow({ lora: { name, weight }, index }: { lora: LoraTag; index: number }) {
  const set = (weight: string | null) =>
    change({ prompt: changeLora(form.value.prompt, index, weight) });
  return (
    <span class="joined lora">
      <span class="chosen-name" title={name}>
        {name}
      </span>
      <input
        type="number"
        min={rangeOf("lora_weight").least}
        max={rangeOf("lora_weight").most}
        step={0.05}
        value={weight}
        aria-label={t.value.loraWeight(name)}
        onInput={(event) => set(event.currentTarget.value)}
      />
      <button
        type="button"
        class="icon"
        aria-label={t.value.loraRemove(name)}
        title={t.value.loraRemove(name)}
        onClick={() => {
          set(null);
          document.getElementById("loras")?.focus();
        }}
      >
        <Icon name="close" />
      </button>
    </span>
  );
}
