/** The Settings page: the cluster's settings and the history of their changes. */

import { t } from "../texts";
import { ConfigPanel, HistoryPanel } from "./config-panel";
import { Confirmation } from "./confirm";
import { config, history, useSources } from "./state";

export function SettingsPage() {
  useSources([config, history]);
  return (
    <div class="cluster settings">
      <h1 class="visually-hidden">{t.value.tabSettings}</h1>
      <ConfigPanel />
      <HistoryPanel />
      <Confirmation />
    </div>
  );
}
