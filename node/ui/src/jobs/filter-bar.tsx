/** The inputs of the job table's filters. They update the URL when typing pauses. */

import { useLayoutEffect, useState } from "preact/hooks";
import { may } from "../access";
import { replaceRoute } from "../route";
import { t } from "../texts";
import { type Filters, jobIdOf, jobsHref } from "./filters";

const PHASES = ["queued", "running", "succeeded", "failed", "cancelled"];
const DEBOUNCE_MS = 250;

export function FilterBar({ filters }: { filters: Filters }) {
  const [draft, setDraft] = useDraft(filters);
  const change = (name: keyof Filters, value: string) => {
    const id = name === "search" && jobIdOf(value);
    if (id) location.hash = `#/jobs/${id}`;
    else setDraft((before) => ({ ...before, [name]: value }));
  };
  const input = (name: keyof Filters, label: string, placeholder = t.value.filterAny) => (
    <div class="field">
      <label for={`filter-${name}`}>{label}</label>
      <input
        id={`filter-${name}`}
        type="search"
        autocomplete="off"
        autocapitalize="off"
        inputMode={name === "node" ? "numeric" : "search"}
        placeholder={placeholder}
        value={draft[name]}
        onInput={(event) => change(name, event.currentTarget.value)}
      />
    </div>
  );
  return (
    <search class="job-filters">
      {input("search", t.value.filterSearch, "")}
      <PhaseSelect phase={draft.phase ?? ""} choose={(phase) => change("phase", phase)} />
      {(may("operate") || filters.tenant) && input("tenant", t.value.tenant)}
      {input("node", t.value.member)}
      {filters.pool && input("pool", t.value.pool)}
      {input("served_model", t.value.servedModel, t.value.filterImageJobs)}
    </search>
  );
}

/** Holds what is being typed, and follows the URL when a link or the history changes it. */
function useDraft(filters: Filters) {
  const [draft, setDraft] = useState(filters);
  const [applied, typed] = [jobsHref(filters), jobsHref(draft)];
  useLayoutEffect(() => {
    if (typed !== applied) setDraft(filters);
  }, [applied]);
  useLayoutEffect(() => {
    if (typed === applied) return;
    const timer = setTimeout(() => replaceRoute(typed), DEBOUNCE_MS);
    return () => clearTimeout(timer);
  }, [typed, applied]);
  return [draft, setDraft] as const;
}

function PhaseSelect({ phase, choose }: { phase: string; choose: (phase: string) => void }) {
  return (
    <div class="field">
      <label for="filter-phase">{t.value.jobPhase}</label>
      <select
        id="filter-phase"
        value={phase}
        onChange={(event) => choose(event.currentTarget.value)}
      >
        <option value="">{t.value.filterAny}</option>
        {PHASES.map((name) => (
          <option key={name} value={name}>
            {t.value.outcomeName(name)}
          </option>
        ))}
        {/* A URL can name several phases. */}
        {phase && !PHASES.includes(phase) && <option value={phase}>{phase}</option>}
      </select>
    </div>
  );
}
