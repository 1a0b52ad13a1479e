/** The Backups, Keys and Settings pages. */

import { t } from "../texts";
import { BackupsPanel } from "./backups-panel";
import { ConfigPanel, HistoryPanel } from "./config-panel";
import { Confirmation } from "./confirm";
import { KeysPanel } from "./keys-panel";
import { backups, config, history, keys, useSources } from "./state";

export function BackupsPage() {
  useSources([backups]);
  return (
    <div class="cluster">
      <h1 class="visually-hidden">{t.value.backupsTitle}</h1>
      <BackupsPanel />
      <Confirmation />
    </div>
  );
}

export function KeysPage() {
  useSources([keys, config]);
  return (
    <div class="cluster">
      <h1 class="visually-hidden">{t.value.tabKeys}</h1>
      <KeysPanel />
      <Confirmation />
    </div>
  );
}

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
