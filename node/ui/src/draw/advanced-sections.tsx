/**
 * The collapsed sections of the form: sampling, ControlNet and upscaling.
 *
 * A section that the cluster does not support is hidden, unless it holds a value. The value would
 * otherwise be rejected with no way to change it.
 */

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { t } from "../texts";
import {
  ADVANCED_DEFAULTS,
  type AdvancedField,
  CHOICES,
  type ChoiceName,
  isUpscaleOnly,
  type NumberName,
  RANGES,
} from "./advanced";
import { displayName } from "./advanced-text";
import { chooseControlImage, control } from "./control-image";
import { Field, NumberField } from "./fields";
import { change, fillings, form } from "./form-state";
import type { Faults } from "./order";
import { source } from "./source";
import { Chosen, ImageInput } from "./source-field";
import { takes } from "./takes";

interface Props {
  faults: Faults;
}

export function AdvancedSections({ faults }: Props) {
  return (
    <div class="sections">
      <Sampling faults={faults} />
      <Control faults={faults} />
      <Upscaling faults={faults} />
    </div>
  );
}

function Sampling({ faults }: Props) {
  const { sampler, scheduler, shift, noise } = form.value;
  const usualNoise = takes.value.noise || "philox";
  const hasFirstPass = !isUpscaleOnly(form.value, source.value !== null);
  const changed = [
    hasFirstPass && sampler !== ADVANCED_DEFAULTS.sampler && displayName(sampler),
    hasFirstPass && scheduler !== ADVANCED_DEFAULTS.scheduler && displayName(scheduler),
    shift !== "" && `${t.value.shift} ${shift}`,
    noise !== usualNoise && noise,
  ];
  const summary = changed.filter(Boolean).join(t.value.comma);
  const noises: Choice[] = [
    ["", t.value.noiseDefault(usualNoise)],
    ["philox", "philox"],
    ["torch", "torch"],
  ];
  return (
    <Section title={t.value.sampling} summary={summary} offered={takes.value.samplers.length > 1}>
      {hasFirstPass && (
        <div class="fields">
          <ListField name="sampler" faults={faults} />
          <ListField name="scheduler" faults={faults} />
        </div>
      )}
      <div class="fields">
        <RangeField name="shift" faults={faults} placeholder={t.value.stepsDefault} />
        <SelectField name="noise" choices={noises} faults={faults} />
      </div>
      <p class="hint">{t.value.noiseHint}</p>
    </Section>
  );
}

function Control({ faults }: Props) {
  const { control: name, control_preprocess: preprocess } = form.value;
  const preprocessors: Choice[] = [
    ["none", t.value.choiceNone],
    ["canny", t.value.canny],
  ];
  return (
    <Section title="ControlNet" summary={name} offered={takes.value.controlnets.length > 0}>
      <ListField name="control" faults={faults} />
      {name !== "" && (
        <>
          <ControlImageField fault={faults.control_image} />
          <RangeFields names={["control_scale", "control_start", "control_end"]} faults={faults} />
          <SelectField name="control_preprocess" choices={preprocessors} faults={faults} />
          {preprocess === "canny" && (
            <RangeFields names={["canny_low", "canny_high"]} faults={faults} />
          )}
        </>
      )}
    </Section>
  );
}

function ControlImageField({ fault }: { fault: string | undefined }) {
  const input = useRef<HTMLInputElement>(null);
  const image = control.image.value;
  const problem = control.problem.value || (image ? "" : fault);
  const remove = () => {
    control.set(null);
    document.getElementById("control_image")?.focus();
  };
  return (
    <fieldset class="field source" aria-labelledby="control_image-label" data-drop="control">
      <span id="control_image-label">{t.value.controlImage}</span>
      {image && <Chosen source={image} alt={t.value.controlImageAlt(image.name)} remove={remove} />}
      <div class="buttons">
        <ImageInput input={input} name="control" receive={chooseControlImage} />
        <button
          id="control_image"
          type="button"
          aria-describedby="control_image-fault"
          onClick={() => input.current?.click()}
        >
          {image ? t.value.sourceReplace : t.value.sourceChoose}
        </button>
      </div>
      <span class="fault" id="control_image-fault" role={problem ? "alert" : undefined}>
        {problem}
      </span>
    </fieldset>
  );
}

function Upscaling({ faults }: Props) {
  const { upscale_by: by, upscale, upscale_width, upscale_height, upscale_control } = form.value;
  const summary = by === "size" ? `${upscale_width} × ${upscale_height}` : by && `× ${upscale}`;
  const modes: Choice[] = [
    ["", t.value.upscaleOff],
    ["factor", t.value.upscaleByFactor],
    ["size", t.value.upscaleToSize],
  ];
  const target: NumberName[] = by === "size" ? ["upscale_width", "upscale_height"] : ["upscale"];
  const hasTile = takes.value.controlnets.length > 0 || upscale_control !== "";
  return (
    <Section title={t.value.upscaling} summary={summary} offered={takes.value.upscale}>
      <SelectField name="upscale_by" choices={modes} faults={faults} />
      {by !== "" && (
        <>
          {source.value && <UpscaleOnlyField fault={faults.upscale_only} />}
          <RangeFields names={target} faults={faults} />
          <RangeFields names={["upscale_strength", "upscale_steps"]} faults={faults} />
          <div class="fields">
            <ListField name="upscale_sampler" faults={faults} />
            <ListField name="upscale_scheduler" faults={faults} />
          </div>
          {hasTile && (
            <div class="fields">
              <ListField name="upscale_control" faults={faults} />
              {upscale_control && <RangeField name="upscale_control_scale" faults={faults} />}
            </div>
          )}
        </>
      )}
    </Section>
  );
}

function UpscaleOnlyField({ fault }: { fault: string | undefined }) {
  return (
    <div class="field">
      <label class="check">
        <input
          id="upscale_only"
          type="checkbox"
          checked={form.value.upscale_only}
          aria-describedby="upscale_only-fault"
          onChange={(event) => change({ upscale_only: event.currentTarget.checked })}
        />
        {t.value.upscaleOnly}
      </label>
      <span class="fault" id="upscale_only-fault" role={fault ? "alert" : undefined}>
        {fault}
      </span>
    </div>
  );
}

interface SectionProps {
  title: string;
  /** The values that differ from the defaults, visible while the section is collapsed. */
  summary: string;
  offered: boolean;
  children: ComponentChildren;
}

function Section({ title, summary, offered, children }: SectionProps) {
  const details = useRef<HTMLDetailsElement>(null);
  // Opens when reuse or import sets its values, but not when they are typed or remembered.
  useEffect(() => {
    if (details.current && fillings.value > 0 && summary !== "") details.current.open = true;
  }, [fillings.value]);
  if (!offered && summary === "") return null;
  return (
    <details ref={details}>
      <summary>
        {title} <span class="hint">{summary}</span>
      </summary>
      <div class="section-fields">{children}</div>
    </details>
  );
}

type Choice = [value: string, label: string];

interface SelectProps extends Props {
  name: Exclude<AdvancedField, NumberName>;
  choices: Choice[];
}

function SelectField({ name, choices, faults }: SelectProps) {
  const value = form.value[name];
  const isListed = choices.some(([choice]) => choice === value);
  return (
    <Field name={name} label={t.value[name]} fault={faults[name]}>
      <select
        id={name}
        value={value}
        aria-invalid={faults[name] !== undefined}
        aria-describedby={`${name}-fault`}
        onChange={(event) => change({ [name]: event.currentTarget.value })}
      >
        {choices.map(([choice, label]) => (
          <option key={choice} value={choice}>
            {label}
          </option>
        ))}
        {!isListed && (
          <option value={value}>{t.value.choiceUnavailable(displayName(value))}</option>
        )}
      </select>
    </Field>
  );
}

/** A choice among the samplers, schedules or ControlNets that the cluster lists. */
function ListField({ name, faults }: Props & { name: ChoiceName }) {
  const names = takes.value[CHOICES[name]];
  const choices: Choice[] =
    CHOICES[name] === "controlnets"
      ? [["", t.value.choiceNone], ...names.map((it): Choice => [it, it])]
      : names.map((it) => [it, displayName(it)]);
  return <SelectField name={name} choices={choices} faults={faults} />;
}

function RangeFields({ names, faults }: Props & { names: NumberName[] }) {
  return (
    <div class="fields">
      {names.map((name) => (
        <RangeField key={name} name={name} faults={faults} />
      ))}
    </div>
  );
}

function RangeField({
  name,
  faults,
  placeholder,
}: Props & { name: NumberName; placeholder?: string }) {
  const { least, most, step, fallback } = RANGES[name];
  return (
    <NumberField
      name={name}
      label={t.value[name]}
      // The arrow keys count steps from the minimum.
      least={least < step ? 0 : least}
      most={most}
      step={step}
      placeholder={placeholder ?? String(fallback ?? "")}
      fault={faults[name]}
    />
  );
}
