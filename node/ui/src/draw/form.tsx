/**
 * The form of an order. It has what the model takes: a negative prompt not where it was distilled, as Z-Image-Turbo
 * was, and a picture to begin from not while some peer does not know it yet.
 */

import { useEffect, useRef, useState } from "preact/hooks";
import { t } from "../texts";
import { Icon } from "../parts/icon";
import { isUpscaleOnly } from "./advanced";
import { AdvancedSections } from "./advanced-sections";
import { Field, NumberField } from "./fields";
import { change, filledBy, fillings, form, isSubmitWanted, openDialog, reuseWarnings, seedByChance } from "./form-state";
import { showNewResults } from "./current-image";
import { BASE_GUIDANCE, cfgScale } from "./guidance";
import { rememberPrompt } from "./history";
import { jobsOfBatch, rows } from "./jobs";
import { LoraField } from "./lora-field";
import type { Faults } from "./order";
import { PromptBox } from "./prompt-box";
import { controlImageInUse, imagesSettled, readForm } from "./read-form";
import { offer, readPng } from "./received";
import { useShortcuts } from "./shortcuts";
import { SideFields, SizeSelect } from "./size-fields";
import { SourceField } from "./source-field";
import { source } from "./source";
import { generate } from "./submission";
import { defaultOf, rangeOf } from "./table";
import { takes } from "./takes";
import { ToyNote } from "./toy-note";
import { canUndo, undo } from "./undo";
import "./form.css";

export function OrderForm() {
  const [faults, setFaults] = useState<Faults>({});
  // The faults were those of values that have been replaced.
  useEffect(() => setFaults({}), [fillings.value]);

  const submit = async (warnings: string[] = []) => {
    await imagesSettled();
    const read = readForm(form.value);
    setFaults(read.faults);
    filledBy.value = "";
    offer.value = null;
    const first = Object.keys(read.faults)[0];
    if (first) return focusField(first);
    reuseWarnings.value = warnings;
    rememberPrompt(form.value.prompt);
    showNewResults();
    await generate(read.order, source.value, controlImageInUse());
  };
  useEffect(() => {
    if (!isSubmitWanted.value) return;
    isSubmitWanted.value = false;
    // Nobody has had the time to read them.
    void submit(reuseWarnings.value);
  }, [isSubmitWanted.value]);
  useShortcuts(submit);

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
      <div class="order-head">
        <PromptBox fault={faults.prompt} />
        <div class="size-and-seed">
          <SizeSelect />
          <SeedField fault={faults.seed} />
        </div>
        <SideFields faults={faults} />
        <ToyNote />
      </div>
      <Settings faults={faults} />
      <Foot />
    </form>
  );
}

/** The part of the form that scrolls. */
function Settings({ faults }: { faults: Faults }) {
  return (
    <div class="order-body">
      <div class="fields">
        {!isUpscaleOnly(form.value, source.value !== null) && (
          <NumberField name="steps" label={t.value.steps} {...rangeOf("steps")} fault={faults.steps}
            placeholder={takes.value.steps ? String(takes.value.steps) : t.value.stepsDefault} />
        )}
        <NumberField name="count" label={t.value.count} {...rangeOf("images")} fault={faults.count} />
        <PriorityField />
      </div>
      {(takes.value.guidance || form.value.guided) && <GuidanceFields faults={faults} />}
      <LoraField fault={faults.loras} />
      {(takes.value.image || source.value !== null) && <SourceField faults={faults} />}
      <AdvancedSections faults={faults} />
    </div>
  );
}

function Foot() {
  return (
    <div class="order-foot">
      <div class="buttons">
        <button type="submit" class="main" title="Ctrl+Enter" aria-keyshortcuts="Control+Enter">{t.value.draw}</button>
        <button type="button" onClick={() => (openDialog.value = "grid")}>{t.value.gridOpen}</button>
        <PngButton />
      </div>
      <div class="order-message" hidden={filledBy.value === ""}>
        <p class="hint" role="status">{filledBy.value}</p>
        {canUndo.value && <button type="button" class="quiet" onClick={undo}>{t.value.formUndo}</button>}
      </div>
      {reuseWarnings.value.length > 0 && <p class="callout warn" role="alert">{reuseWarnings.value.join(" ")}</p>}
      <OfferButton />
    </div>
  );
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
  const usual = takes.value.guidance ? BASE_GUIDANCE : 0;
  const guidance = form.value.guidance.trim() === "" ? usual : Number(form.value.guidance);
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
        placeholder={t.value.guidanceDefault(usual)} fault={faults.guidance}
        hint={t.value.guidanceHint(guidance, cfgScale(guidance))} />
    </>
  );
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
        accept="image/png,image/jpeg,image/webp"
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
