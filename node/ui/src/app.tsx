/** The frame: the name, the tabs, the language, and the page that the address names. */

import { computed, effect, untracked } from "@preact/signals";
import type { ComponentType } from "preact";
import { useLayoutEffect } from "preact/hooks";
import { caller, may, type Permission } from "./access";
import { servedBy } from "./api";
import { ClusterPage } from "./cluster/cluster";
import { BackupsPage, KeysPage, SettingsPage } from "./cluster/pages";
import { DrawPage } from "./draw/draw";
import { rows, startJobs } from "./draw/jobs";
import { isOver } from "./draw/tracked";
import { galleryHref } from "./gallery/address";
import { GalleryPage } from "./gallery/page";
import { JobsPage } from "./jobs/page";
import { ConnectionBanner } from "./parts/connection-banner";
import { route, routeId, ROUTES, type Route } from "./route";
import { startSession } from "./session";
import { Account, SignIn, wantsSignIn } from "./sign-in";
import { language, t } from "./texts";

interface Page {
  title: "tabDraw" | "tabGallery" | "tabJobs" | "tabCluster" | "backupsTitle" | "tabKeys" | "tabSettings";
  needs: Permission;
  View: ComponentType;
  fullWidth?: boolean;
}

const PAGES: Record<Route, Page> = {
  draw: { title: "tabDraw", needs: "generate", View: DrawPage, fullWidth: true },
  gallery: { title: "tabGallery", needs: "generate", View: GalleryPage, fullWidth: true },
  jobs: { title: "tabJobs", needs: "generate", View: JobsPage },
  cluster: { title: "tabCluster", needs: "view", View: ClusterPage },
  backups: { title: "backupsTitle", needs: "view", View: BackupsPage },
  keys: { title: "tabKeys", needs: "admin", View: KeysPage },
  settings: { title: "tabSettings", needs: "view", View: SettingsPage },
};

/** A role that cannot generate starts on the Cluster page. */
const page = computed<Route>(() => (route.value === "draw" && may("view") && !may("generate") ? "cluster" : route.value));

void startSession();
let followsJobs = false;
effect(() => {
  if (followsJobs || !may("generate")) return;
  followsJobs = true;
  untracked(startJobs);
});
effect(() => {
  const open = rows.value.filter((row) => !isOver(row)).length;
  document.title = `${open > 0 ? `(${open}) ` : ""}${t.value[PAGES[page.value].title]} – Atelier`;
});

export function App() {
  useLayoutEffect(() => void scrollTo(0, 0), [page.value, routeId.value]);
  return (
    <>
      <a class="skip" href="#main" onClick={skip}>{t.value.skip}</a>
      <header class="top">
        <span class="name">Atelier</span>
        <nav aria-label={t.value.tabs}>
          {ROUTES.filter((to) => may(PAGES[to].needs)).map((to) => <Tab key={to} to={to} />)}
        </nav>
        <span class="served">{servedBy.value > 0 ? t.value.answeredBy(servedBy.value) : ""}</span>
        <Account />
        <button
          type="button"
          class="quiet"
          lang={language.value === "en" ? "zh-CN" : "en"}
          title={t.value.languageSwitchLabel}
          onClick={() => (language.value = language.value === "en" ? "zh" : "en")}
        >
          {t.value.languageSwitch}
        </button>
      </header>
      <div role="status"><ConnectionBanner /></div>
      <main id="main" class={PAGES[page.value].fullWidth ? "full-width" : ""} tabIndex={-1}><Content /></main>
    </>
  );
}

function Content() {
  if (caller.value === null) return <p class="empty">{t.value.loading}</p>;
  if (!caller.value.role || wantsSignIn.value) return <SignIn />;
  const { title, needs, View } = PAGES[page.value];
  if (may(needs)) return <View />;
  return (
    <div class="panel sign-in">
      <h1>{t.value[title]}</h1>
      <p>{t.value.pageForbidden(caller.value.role, needs)}</p>
    </div>
  );
}

/** The hash names the tab, so that the link's own would leave it. */
function skip(event: Event): void {
  event.preventDefault();
  document.getElementById("main")?.focus();
}

function Tab({ to }: { to: Route }) {
  const href = to === "gallery" ? galleryHref() : to === "draw" ? "#/" : `#/${to}`;
  return (
    <a href={href} aria-current={page.value === to ? "page" : undefined}>
      {t.value[PAGES[to].title]}
    </a>
  );
}
