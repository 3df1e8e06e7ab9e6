// The frame of the console: navigation, the session, and the current page.

import { render } from 'preact';
import { useErrorBoundary, useLayoutEffect, useRef } from 'preact/hooks';
import { isReachable, session, signOut, usePoll } from './api.js';
import { sentence } from './format.js';
import { Browse } from './pages/browse/index.jsx';
import { Uploads } from './pages/browse/uploads.jsx';
import { Cluster } from './pages/cluster.jsx';
import { Home } from './pages/home.jsx';
import { Live } from './pages/live.jsx';
import { People } from './pages/people.jsx';
import { link, route } from './route.js';
import { Dialogs, Form, SIGN_IN, show } from './ui/dialogs.jsx';
import { Icon } from './ui/icons.jsx';
import { Notices, notify } from './ui/notices.jsx';
import { Button, Failure } from './ui/parts.jsx';

const SESSION_POLL_MS = 5000;
const PAGES = [
  { name: '', title: 'Home', icon: 'home', View: Home, isAboutCluster: true },
  { name: 'browse', title: 'Browse', icon: 'folder', View: Browse },
  { name: 'cluster', title: 'Cluster', icon: 'server', View: Cluster, isAboutCluster: true },
  { name: 'people', title: 'People', icon: 'people', View: People },
  { name: 'live', title: 'Live', icon: 'pulse', View: Live, isAboutCluster: true },
];

function Account({ visitor }) {
  const leave = () => signOut().catch((error) => notify(`You are still signed in. ${sentence(error.message)}`));
  return (
    <div class="account">
      <span class="muted">{visitor.user ?? 'Read-only'}</span>
      {visitor.user ? <Button onClick={leave}>Sign out</Button> : <Button onClick={() => show(SIGN_IN)}>Sign in</Button>}
    </div>
  );
}

function Header({ visitor, pages, current }) {
  const entry = (page) => (
    <a href={link(page.name)} aria-current={page === current ? 'page' : undefined}><Icon name={page.icon} />{page.title}</a>
  );
  return (
    <header class="top">
      <div class="bar">
        <button type="button" class="button skip" onClick={() => document.querySelector('main').focus()}>Skip to the content</button>
        <span class="brand"><img src="icon.svg" alt="" width="26" height="26" />Ozone</span>
        {current && <nav aria-label="Pages">{pages.map(entry)}</nav>}
        {current && <Account visitor={visitor} />}
      </div>
    </header>
  );
}

function Page({ View, parameters }) {
  const [error] = useErrorBoundary(reportError);
  return error ? <Failure error={new Error(`this page failed, so reload it: ${error.message}`)} /> : <View {...parameters} />;
}

const Outage = () => (
  <p class="failure outage" role="alert">
    <strong>Recon does not answer.</strong> This page may be out of date, and keeps trying. In a terminal, <code>ozone doctor</code> works without Recon.
  </p>
);

/** Notices when the session expires, or when another tab replaces it. */
function useSession() {
  const { data, error } = usePoll('session', {}, SESSION_POLL_MS);
  useLayoutEffect(() => void (data && session.set(data)), [data]);
  return [session.use(), error];
}

function App() {
  const [[visitor, error], { page, parameters }, main] = [useSession(), route.use(), useRef(null)];
  const pages = PAGES.filter((it) => (it.isAboutCluster ? visitor?.seesCluster : visitor?.seesAnything));
  const current = pages.find((it) => it.name === page) ?? pages[0];
  const place = useRef(null);
  useLayoutEffect(() => {
    document.title = current ? `${current.title} · Ozone` : 'Ozone';
    // The link that had the focus may be gone, and a screen reader must begin at the new content.
    if (place.current) main.current.focus({ preventScroll: true });
    place.current = current;
    scrollTo(0, 0);
  }, [current, parameters.path]);
  return (
    <>
      <Header visitor={visitor} pages={pages} current={current} />
      <main ref={main} tabindex="-1">
        {!isReachable.use() && <Outage />}
        {!visitor && error?.status > 0 && <Failure error={error} />}
        {visitor && !current && <div class="card gate"><h1>Sign in</h1><Form {...SIGN_IN} /></div>}
        {current && <Page key={`${current.name} ${visitor.user}`} View={current.View} parameters={parameters} />}
        {current && <Uploads />}
      </main>
      <Dialogs />
      <Notices />
    </>
  );
}

const root = document.getElementById('app');
root.replaceChildren();
render(<App />, root);
