// The page's small pictures.

import type { JSX } from "preact";

const PATHS = {
  menu: "M4 7h16M4 12h16M4 17h16",
  plus: "M12 5v14M5 12h14",
  send: "M12 19V5M6 11l6-6 6 6",
};

export function Icon({ name }: { name: keyof typeof PATHS }): JSX.Element {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}

export function Brand(): JSX.Element {
  return (
    <div class="brand">
      <svg viewBox="0 0 24 24" aria-hidden="true">
        <circle cx="12" cy="6" r="5" />
        <circle cx="6" cy="17" r="5" />
        <circle cx="18" cy="17" r="5" opacity="0.4" />
      </svg>
      Quorate Chat
    </div>
  );
}

export function Avatar({ name }: { name: string }): JSX.Element {
  const hue = [...name].reduce((sum, letter) => (sum * 47 + letter.charCodeAt(0)) % 360, 0);
  return (
    <span class="avatar" style={{ "--hue": hue }} aria-hidden="true">
      {name[0]}
    </span>
  );
}
