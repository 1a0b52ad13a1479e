/** The options of an input image: strength or denoise, the inpainted area, and outpainting. */

import { BlobPicture } from "../parts/blob-picture";
import { t } from "../texts";
import {
  type Choice,
  isChanged,
  OptionFields,
  offered,
  RangeField,
  Section,
  SelectField,
} from "./advanced-fields";
import { change, form } from "./form-state";
import { levelOf } from "./mask";
import type { Faults } from "./order";
import type { Source } from "./source";
import { fills, keepsSize, MARGINS, marginsOf, outpaints, resultSize } from "./source-options";
import { defaultOf, labelOf, parameter, rangeOf } from "./table";

interface Props {
  source: Source;
  faults: Faults;
}

export function SourceOptions({ source, faults }: Props) {
  const { width, height } = resultSize(form.value, source);
  return (
    <>
      <StrengthField source={source} faults={faults} />
      <OptionFields names={offered("denoise")} faults={faults} />
      <div class="sections">
        {(source.mask || outpaints(form.value)) && <Inpainting source={source} faults={faults} />}
        <Outpainting source={source} faults={faults} />
      </div>
      {keepsSize(form.value, source.mask !== null) && (
        <p class="hint">{t.value.resultKeepsSize(`${width} × ${height}`)}</p>
      )}
    </>
  );
}

function StrengthField({ source, faults }: Props) {
  const isDenoise = form.value.denoise !== "";
  const strength = fills(form.value, source.mask !== null) ? "fill_strength" : "strength";
  const name = isDenoise ? "denoise" : strength;
  const value = Number(form.value[name]) || Number(defaultOf("strength"));
  const meaning = t.value.strengthMeans(levelOf(value));
  const id = isDenoise ? "denoise" : "strength";
  return (
    <div class="field">
      <label for={id}>
        {t.value[id]}: <output for={id}>{value}</output>
      </label>
      <input
        id={id}
        type="range"
        min={isDenoise ? rangeOf("denoise").least : 0.05}
        max={1}
        step={isDenoise ? 0.01 : 0.05}
        value={value}
        aria-valuetext={`${value}: ${meaning}`}
        onInput={(event) => change({ [name]: event.currentTarget.value })}
      />
      <span class="hint" aria-hidden="true">
        {meaning}
      </span>
      <span class="fault" role={faults.denoise ? "alert" : undefined}>
        {faults.denoise}
      </span>
      {(isDenoise || parameter("denoise").available) && (
        <label class="check" title={t.value.denoiseHint}>
          <input
            type="checkbox"
            checked={isDenoise}
            onChange={() => change({ denoise: isDenoise ? "" : String(value) })}
          />
          {t.value.denoiseSwitch}
        </label>
      )}
    </div>
  );
}

function Inpainting({ source, faults }: Props) {
  const { mask_area: area, mask_blur: blur, mask_mode: mode } = form.value;
  const areas: Choice[] = [
    ["whole", t.value.maskAreaWhole],
    ["masked", t.value.maskAreaMasked],
  ];
  const modes: Choice[] = [
    ["", t.value.maskModeAuto],
    ["hard", t.value.maskModeHard],
    ["soft", t.value.maskModeSoft],
  ];
  const changed = [
    area === "masked" && t.value.maskAreaMasked,
    isChanged("mask_blur") && `${t.value.mask_blur} ${blur}`,
    source.mask && mode !== "" && modes.find(([name]) => name === mode)?.[1],
  ];
  const summary = changed.filter(Boolean).join(t.value.comma);
  return (
    <Section
      title={t.value.inpainting}
      summary={summary}
      offered={parameter("mask_area").available}
    >
      <div class="fields pair">
        <SelectField name="mask_area" choices={areas} faults={faults} />
        {area === "masked" && <RangeField name="mask_padding" faults={faults} />}
      </div>
      <p class="hint">{t.value.maskAreaHint}</p>
      <div class="fields pair">
        <RangeField name="mask_blur" faults={faults} />
        {source.mask && <SelectField name="mask_mode" choices={modes} faults={faults} />}
      </div>
    </Section>
  );
}

function Outpainting({ source, faults }: Props) {
  const changed = MARGINS.filter(isChanged).map(
    (it) => `${labelOf(t.value, it)} ${form.value[it]}`,
  );
  const { available } = parameter("outpaint_left");
  return (
    <Section title={t.value.outpainting} summary={changed.join(t.value.comma)} offered={available}>
      <div class="outpaint">
        <OutpaintPreview source={source} />
        <div class="fields pair">
          {(["outpaint_left", "outpaint_right", "outpaint_top", "outpaint_bottom"] as const).map(
            (name) => (
              <RangeField key={name} name={name} faults={faults} />
            ),
          )}
        </div>
      </div>
      <p class="hint">{t.value.outpaintHint}</p>
    </Section>
  );
}

/** The input image in its margins, to scale. */
function OutpaintPreview({ source }: { source: Source }) {
  const [left, top, right, bottom] = marginsOf(form.value);
  const { width, height } = resultSize(form.value, source);
  const percent = (part: number, whole: number) => `${(100 * part) / whole}%`;
  const longer = Math.max(width, height);
  const inset = [top / height, right / width, bottom / height, left / width];
  return (
    <div
      class="outpaint-preview"
      role="img"
      aria-label={t.value.outpaintAlt(`${width} × ${height}`)}
    >
      <div style={{ width: percent(width, longer), height: percent(height, longer) }}>
        <div style={{ inset: inset.map((share) => percent(share, 1)).join(" ") }}>
          <BlobPicture blob={source.blob} alt="" />
        </div>
      </div>
    </div>
  );
}
