import "./style.css";

const heading = document.createElement("h1");
heading.textContent = `Shop ${import.meta.env.VITE_VERSION}`;
document.querySelector("#app").append(heading);
