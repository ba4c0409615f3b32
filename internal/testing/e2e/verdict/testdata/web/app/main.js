import "./style.css";

document.querySelector("#app").textContent = `Shop ${VERSION}`;
