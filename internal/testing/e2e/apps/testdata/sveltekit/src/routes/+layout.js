export const ssr = import.meta.env.VITE_SSR !== "off";
