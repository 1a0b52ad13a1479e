/**
 * The form of an order. It has what the model takes: a negative prompt not where it was distilled, as Z-Image-Turbo
 * was, and a picture to begin from not while some peer does not know it yet.
 */

import { useEffect, useRef, useState } from "preact/hooks";
import { t } from "../texts";
import { Icon } from "../parts/icon";
import { isUpscaleOnly } from "./advanced";
import { AdvancedSections } from "./advanced-sections";
import { control } from "./control-image";
import { Field, NumberField } from "./fields";
import { change, filledBy, fillings, form, reuseWarnings, seedByChance } from "./form-state";
import { showNewResults } from "./current-image";
import { jobsOfBatch, rows } from "./jobs";
import { LoraField } from "./lora-field";
import { orderOf, PRESETS, presetOf, type Faults, type Form } from "./order";
import { offer, readPng } from "./received";
import { SourceField } from "./source-field";
import { settled, source, type Source } from "./source";
import { generate } from "./submission";
import { defaultOf, parameter, rangeOf } from "./table";
import { takes, takesKnown } from "./takes";

const CUSTOM = "custom";

export function OrderForm() {
  const [faults, setFaults] = useState<Faults>({});
  const prompt = useRef<HTMLTextAreaElement>(null);
  const filled = fillings.value;
  useEffect(() => {
    if (filled > 0) prompt.current?.focus();
  }, [filled]);

  const submit = async () => {
    // A picture that was just chosen, and the last stroke of a mask, are part of it.
    await Promise.all([settled(), control.settled()]);
    const hasSource = source.value !== null;
    const controlImage = controlImageInUse();
    const read = orderOf(form.value, t.value, {
      source: hasSource,
      mask: Boolean(source.value?.mask),
      controlImage: controlImage !== null,
      guidance: takes.value.guidance,
      takes: takesKnown.value ? takes.value : undefined,
    });
    // Left out it would be another picture than was asked for.
    if (hasSource && takesKnown.value && !takes.value.image) read.faults.source = t.value.sourceNotNow;
    setFaults(read.faults);
    filledBy.value = "";
    offer.value = null;
    const first = Object.keys(read.faults)[0];
    if (first) return focusField(first);
    reuseWarnings.value = [];
    showNewResults();
    await generate(read.order, source.value, controlImage);
  };

  return (
    <form
      class="order"
      noValidate
      aria-label={t.value.formTitle}
      onSubmit={(event) => {
        event.preventDefault();
        void submit();
      }}
    >
      <Field name="prompt" label={t.value.prompt} fault={faults.prompt}>
        <textarea
          id="prompt"
          ref={prompt}
          rows={5}
          value={form.value.prompt}
          title={t.value.promptHint}
          aria-invalid={faults.prompt !== undefined}
          aria-describedby="prompt-fault"
          onInput={(event) => change({ prompt: event.currentTarget.value })}
          onKeyDown={(event) => {
            if (event.key !== "Enter" || !(event.ctrlKey || event.metaKey)) return;
            event.preventDefault();
            event.currentTarget.form?.requestSubmit();
          }}
        />
      </Field>
      <LoraField fault={faults.loras} />
      {(takes.value.guidance || form.value.guided) && <GuidanceFields faults={faults} />}
      {(takes.value.image || source.value !== null) && <SourceField fault={source.value ? faults.source : undefined} />}
      <SizeFields faults={faults} />
      <SeedField fault={faults.seed} />
      <div class="fields">
        {!isUpscaleOnly(form.value, source.value !== null) && (
          <NumberField name="steps" label={t.value.steps} {...rangeOf("steps")} fault={faults.steps}
            placeholder={takes.value.steps ? String(takes.value.steps) : t.value.stepsDefault} />
        )}
        <NumberField name="count" label={t.value.count} {...rangeOf("images")} fault={faults.count} />
        <PriorityField />
      </div>
      <AdvancedSections faults={faults} />
      <div class="order-foot">
        <div class="buttons">
          <button type="submit" class="main" title={t.value.promptHint}>{t.value.draw}</button>
          <PngButton />
        </div>
        <p class="hint" role="status">{filledBy.value}</p>
        {reuseWarnings.value.length > 0 && <p class="callout warn" role="alert">{reuseWarnings.value.join(" ")}</p>}
        <OfferButton />
      </div>
    </form>
  );
}

/** The control image stays in the form while no ControlNet is selected, but is not sent. */
function controlImageInUse(): Source | null {
  return form.value.control === "" ? null : control.image.value;
}

/** Focuses a field, opening its section first. */
function focusField(id: string): void {
  const field = document.getElementById(id);
  field?.closest("details")?.setAttribute("open", "");
  field?.focus();
}

/** What else can be done with the file that came last. */
function OfferButton() {
  const other = offer.value;
  if (!other) return null;
  const act = () => {
    offer.value = null;
    other.act();
    document.getElementById("prompt")?.focus();
  };
  return (
    <div class="buttons">
      <button type="button" class="quiet" onClick={act}>
        {other.what === "begin" ? t.value.beginFromIt : t.value.useParameters}
      </button>
    </div>
  );
}

function GuidanceFields({ faults }: { faults: Faults }) {
  return (
    <>
      <Field name="negative" label={t.value.negative} fault={faults.negative}>
        <textarea
          id="negative"
          rows={2}
          value={form.value.negative}
          aria-invalid={faults.negative !== undefined}
          aria-describedby="negative-fault"
          onInput={(event) => change({ negative: event.currentTarget.value })}
        />
      </Field>
      <NumberField name="guidance" label={t.value.guidance} {...rangeOf("guidance")} step={0.5}
        placeholder={t.value.guidanceDefault} fault={faults.guidance} />
    </>
  );
}

function SizeFields({ faults }: { faults: Faults }) {
  const { custom } = form.value;
  const from = source.value;
  const { width, height } = takes.value;
  const step = parameter("width").multiple_of ?? 1;
  const modelSize = t.value.sizeDefault(width && height ? `${width} × ${height}` : "");
  const unsaid = from ? t.value.sizeOfSource : controlImageInUse() ? t.value.sizeOfControl : modelSize;
  const choose = (chosen: string) => {
    if (chosen === CUSTOM) {
      const { width, height } = form.value;
      return change({ custom: true, width: width || "512", height: height || "512" });
    }
    const [width = "", height = ""] = chosen.split("x");
    return change({ custom: false, width, height });
  };
  return (
    <>
      <Field name="size" label={t.value.size} fault={undefined}>
        <select
          id="size"
          value={custom ? CUSTOM : presetOf(form.value)}
          onChange={(event) => choose(event.currentTarget.value)}
        >
          {PRESETS.map((preset) => (
            <option key={preset} value={preset}>{preset.replace("x", " × ") || unsaid}</option>
          ))}
          <option value={CUSTOM}>{t.value.sizeCustom}</option>
        </select>
      </Field>
      {from && hasOtherShape(form.value, from) && (
        <p class="hint">{t.value.sizeDiffers(`${from.width} × ${from.height}`)}</p>
      )}
      {custom && (
        <div class="fields">
          <NumberField name="width" label={t.value.width} {...rangeOf("width")} step={step} fault={faults.width} />
          <NumberField name="height" label={t.value.height} {...rangeOf("height")} step={step} fault={faults.height} />
        </div>
      )}
    </>
  );
}

/** Sides that are multiples of 16 are never quite in a picture's proportion; beyond a twentieth it is seen. */
function hasOtherShape(sides: Form, from: Source): boolean {
  const shape = Number(sides.width) / Number(sides.height);
  return shape > 0 && Math.abs(Math.log((shape * from.height) / from.width)) > 0.05;
}

/** A seed that stands there is kept; none is one by chance for each job. */
function SeedField({ fault }: { fault: string | undefined }) {
  const isLocked = form.value.seed !== "";
  const lock = () => {
    // What was drawn last is what one most likely wants to keep.
    const last = jobsOfBatch(rows.value.find((row) => row.job !== null)?.batch ?? "")[0]?.job?.seed;
    change({ seed: isLocked ? "" : (last ?? seedByChance()) });
  };
  return (
    <Field name="seed" label={t.value.seed} fault={fault}>
      <span class="joined">
        <input
          id="seed"
          inputMode="numeric"
          autocomplete="off"
          placeholder={t.value.seedChance}
          title={t.value.seedHint(isLocked)}
          value={form.value.seed}
          aria-invalid={fault !== undefined}
          aria-describedby="seed-fault"
          onInput={(event) => change({ seed: event.currentTarget.value })}
        />
        <button type="button" class="icon" aria-label={t.value.seedDice} title={t.value.seedDice}
          onClick={() => change({ seed: seedByChance() })}>
          <Icon name="dice" />
        </button>
        <button type="button" class="icon" aria-label={t.value.seedLock} title={t.value.seedHint(isLocked)}
          aria-pressed={isLocked} onClick={lock}>
          <Icon name={isLocked ? "locked" : "unlocked"} />
        </button>
      </span>
    </Field>
  );
}

function PriorityField() {
  const { least, most } = rangeOf("priority");
  const values = Array.from({ length: most - least + 1 }, (_, index) => most - index);
  return (
    <Field name="priority" label={t.value.priority} fault={undefined}>
      <select id="priority" title={t.value.priorityHint} value={form.value.priority || defaultOf("priority")}
        onChange={(event) => change({ priority: event.currentTarget.value })}>
        {values.map((value) => <option key={value} value={String(value)}>{value}</option>)}
      </select>
    </Field>
  );
}

function PngButton() {
  const input = useRef<HTMLInputElement>(null);
  return (
    <>
      <input
        ref={input}
        type="file"
        accept="image/png"
        hidden
        data-for="parameters"
        onChange={(event) => {
          const file = event.currentTarget.files?.[0];
          if (file) void readPng(file);
          // The same file can be chosen again.
          event.currentTarget.value = "";
        }}
      />
      <button type="button" title={t.value.readPngHint} onClick={() => input.current?.click()}>{t.value.readPng}</button>
    </>
  );
}
