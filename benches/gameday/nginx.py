"""A load balancer in front of the registry, with nginx's default timeouts and retries."""

from pathlib import Path

from network import Host
from registries import HTTP_PORT


async def start_nginx(host: Host, nodes: list[Host], directory: Path) -> None:
    servers = " ".join(f"server {node.address}:{HTTP_PORT};" for node in nodes)
    config = directory / "nginx.conf"
    config.write_text(f"""
        daemon off;
        master_process off;
        pid nginx.pid;
        events {{}}
        http {{
            access_log nginx-access.log;
            upstream registry {{ {servers} }}
            server {{
                listen {HTTP_PORT};
                location / {{ proxy_pass http://registry; }}
            }}
        }}
    """)
    await host.spawn(["nginx", "-e", "stderr", "-p", str(directory), "-c", str(config)], directory / "nginx.log")
