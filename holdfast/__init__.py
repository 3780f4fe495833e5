import gc
import os
import sys

from holdfast.package_names import exit_if_hidden

exit_if_hidden()

if sys.argv[1:2] == ["worker"] and sys.argv[0].rpartition("/")[2] in {"holdfast", "-m"}:
    from infra.stop_signals import exit_if_stopped

    exit_if_stopped()

# Imported modules live until the command ends, and garbage collection would take a sixth of its start-up
# time.
gc.set_threshold(50_000, 20, 50)

# As in `infra.settings`, which a command may import only after its first models.
os.environ.setdefault("PYDANTIC_DISABLE_PLUGINS", "__all__")
