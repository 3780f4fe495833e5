"""One Prometheus and one Alertmanager for several installations, as docs/operate/monitoring.md describes."""

import yaml


def combine(folder, deploy_folders):
    """Write the shared configurations into `folder`, and return it."""
    sources = [folder / "monitoring" for folder in deploy_folders]
    prometheus, *others = (yaml.safe_load((source / "prometheus-host.yml").read_text()) for source in sources)
    prometheus["rule_files"] = [str(source / "alerts" / "*.yaml") for source in sources]
    prometheus["scrape_configs"] += [job for other in others for job in other["scrape_configs"]]
    (folder / "prometheus-host.yml").write_text(yaml.safe_dump(prometheus))
    alertmanager, *others = (yaml.safe_load((source / "alertmanager.yml").read_text()) for source in sources)
    for other in others:
        alertmanager["route"]["routes"].insert(0, other["route"]["routes"][0])
        alertmanager["receivers"].append(other["receivers"][-1])
    (folder / "alertmanager.yml").write_text(yaml.safe_dump(alertmanager))
    return folder


def firing(prometheus, **labels):
    """Return the installation and the name of each firing alert that has these labels."""
    matchers = "".join(f', {name}="{value}"' for name, value in labels.items())
    found = prometheus.query(f'ALERTS{{alertstate="firing"{matchers}}}')
    return {(labels.get("installation"), labels["alertname"]) for labels, _ in found}
