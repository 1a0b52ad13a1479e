/** A collapsed section of the form, and the fields that the table of options describes. */

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { t } from "../texts";
import { type AdvancedField, LISTS, type ListName } from "./advanced";
import { Field, NumberField } from "./fields";
import { change, fillings, form } from "./form-state";
import type { Faults } from "./order";
import {
  defaultOf,
  displayValue,
  labelOf,
  type OptionName,
  parameter,
  plainOptions,
  rangeOf,
} from "./table";
import { takes } from "./takes";

/** What the arrow keys add to a number that need not be whole. */
const INCREMENTS: Partial<Record<OptionName, number>> = {
  shift: 0.1,
  upscale: 0.25,
  upscale_strength: 0.01,
};

interface Props {
  faults: Faults;
}

interface SectionProps {
  title: string;
  /** The values that differ from the defaults, visible while the section is collapsed. */
  summary: string;
  offered: boolean;
  children: ComponentChildren;
}

export function Section({ title, summary, offered, children }: SectionProps) {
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

export type Choice = [value: string, label: string];

interface SelectProps extends Props {
  name: OptionName | "upscale_by";
  choices: Choice[];
}

export function SelectField({ name, choices, faults }: SelectProps) {
  const value = form.value[name];
  const isListed = choices.some(([choice]) => choice === value);
  return (
    <Field name={name} label={labelOf(t.value, name)} fault={faults[name]}>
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
          <option value={value}>
            {t.value.choiceUnavailable(name === "upscale_by" ? value : displayValue(name, value))}
          </option>
        )}
      </select>
    </Field>
  );
}

/** A choice among the samplers, schedules or ControlNets that the cluster lists. */
export function ListField({ name, faults }: Props & { name: ListName }) {
  const choices = takes.value[LISTS[name]].map((it): Choice => [it, displayValue(name, it)]);
  if (LISTS[name] === "controlnets") choices.unshift(["", t.value.choiceNone]);
  return <SelectField name={name} choices={choices} faults={faults} />;
}

export function choicesOf(name: OptionName): Choice[] {
  return (parameter(name).choices ?? []).map((choice) => [choice.name, choice.label]);
}

export function isChanged(name: OptionName): boolean {
  return Boolean(form.value[name]) && form.value[name] !== defaultOf(name);
}

/** Lists the plain options of a member's group that the cluster supports or that hold a value. */
export function offered(member: OptionName): OptionName[] {
  return plainOptions(member).filter((name) => parameter(name).available || isChanged(name));
}

export function OptionRow(props: Props & { names: OptionName[] }) {
  return (
    <div class="fields">
      <OptionFields {...props} />
    </div>
  );
}

export function OptionFields({ names, faults }: Props & { names: OptionName[] }) {
  return names.map((name) =>
    parameter(name).choices ? (
      <SelectField key={name} name={name} choices={choicesOf(name)} faults={faults} />
    ) : (
      <RangeField key={name} name={name} faults={faults} />
    ),
  );
}

/** An option's number. That of a ControlNet is its scale, which has a field of its own. */
export function RangeField({
  name,
  field = name,
  faults,
}: Props & { name: OptionName; field?: AdvancedField }) {
  const { least, most } = rangeOf(name);
  const { value_type, multiple_of = 1 } = parameter(name);
  const step = value_type === "integer" ? multiple_of : (INCREMENTS[name] ?? 0.05);
  const usual = name === "shift" ? t.value.stepsDefault : defaultOf(name);
  return (
    <NumberField
      name={field}
      label={labelOf(t.value, field)}
      // The arrow keys count steps from the minimum.
      least={least > 0 && least < step ? 0 : least}
      most={most}
      step={step}
      placeholder={field === name ? usual : "1"}
      fault={faults[field]}
    />
  );
}
