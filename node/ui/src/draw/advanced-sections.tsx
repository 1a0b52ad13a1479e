/**
 * The collapsed sections of the form: sampling, ControlNet and upscaling.
 *
 * A section that the cluster does not support is hidden, unless it holds a value. The value would
 * otherwise be rejected with no way to change it.
 */

import { useRef } from "preact/hooks";
import { t } from "../texts";
import { isUpscaleOnly } from "./advanced";
import {
  type Choice,
  choicesOf,
  isChanged,
  ListField,
  OptionFields,
  OptionRow,
  offered,
  RangeField,
  Section,
  SelectField,
} from "./advanced-fields";
import { CannyPreview } from "./canny-preview";
import { chooseControlImage, control } from "./control-image";
import { change, form } from "./form-state";
import { ImageInput } from "./image-input";
import type { Faults } from "./order";
import { source } from "./source";
import { Chosen } from "./source-field";
import {
  defaultOf,
  displayValue,
  labelOf,
  type OptionName,
  parameter,
  plainOptions,
} from "./table";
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
  const { sampler, scheduler, noise } = form.value;
  const usualNoise = takes.value.noise || defaultOf("noise");
  const hasFirstPass = !isUpscaleOnly(form.value, source.value !== null);
  const changed = [
    hasFirstPass && sampler !== defaultOf("sampler") && displayValue("sampler", sampler),
    hasFirstPass && scheduler !== defaultOf("scheduler") && displayValue("scheduler", scheduler),
    ...plainOptions("sampler")
      .filter(isChanged)
      .map((name) => `${labelOf(t.value, name)} ${form.value[name]}`),
    noise !== usualNoise && noise,
  ];
  const summary = changed.filter(Boolean).join(t.value.comma);
  const noises: Choice[] = [
    ["", t.value.noiseDefault(usualNoise)],
    ...(parameter("noise").choices ?? []).map(({ name }): Choice => [name, name]),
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
        <OptionFields names={offered("sampler")} faults={faults} />
        <SelectField name="noise" choices={noises} faults={faults} />
      </div>
      <p class="hint">{t.value.noiseHint}</p>
    </Section>
  );
}

function Control({ faults }: Props) {
  const { control: name, control_preprocess: preprocess } = form.value;
  const labels: Record<string, string> = { none: t.value.choiceNone, canny: t.value.canny };
  const preprocessors = choicesOf("control_preprocess").map(
    ([it, label]): Choice => [it, labels[it] ?? label],
  );
  return (
    <Section title="ControlNet" summary={name} offered={takes.value.controlnets.length > 0}>
      <ListField name="control" faults={faults} />
      {name !== "" && (
        <>
          <ControlImageField fault={faults.control_image} />
          <div class="fields">
            <RangeField name="control" field="control_scale" faults={faults} />
            <OptionFields names={offered("control")} faults={faults} />
          </div>
          <SelectField name="control_preprocess" choices={preprocessors} faults={faults} />
          {preprocess === "canny" && (
            <OptionRow names={["canny_low", "canny_high"]} faults={faults} />
          )}
          {preprocess === "canny" && control.image.value && (
            <CannyPreview control={control.image.value} />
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
  const plain = offered("upscale");
  const target: OptionName[] = by === "size" ? ["upscale_width", "upscale_height"] : ["upscale"];
  const hasTile = takes.value.controlnets.length > 0 || upscale_control !== "";
  return (
    <Section title={t.value.upscaling} summary={summary} offered={takes.value.upscale}>
      <SelectField name="upscale_by" choices={modes} faults={faults} />
      {by !== "" && (
        <>
          {source.value && <UpscaleOnlyField fault={faults.upscale_only} />}
          <OptionRow names={target} faults={faults} />
          <OptionRow names={plain.filter((name) => !parameter(name).choices)} faults={faults} />
          <OptionRow names={plain.filter((name) => parameter(name).choices)} faults={faults} />
          {hasTile && (
            <div class="fields">
              <ListField name="upscale_control" faults={faults} />
              {upscale_control && (
                <RangeField name="upscale_control" field="upscale_control_scale" faults={faults} />
              )}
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
